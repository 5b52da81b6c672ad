//! Weight sets (choose_args) as operators create and change them. `weigh` keeps them consistent with the map.

use sorted::SortedMap;

use crate::{BucketAlg, ChooseArg, CrushError, CrushMap};

impl CrushMap {
    /// Whether any bucket uses an algorithm other than straw2, the only one that supports weight sets.
    pub fn has_other_than_straw2(&self) -> bool {
        self.buckets().any(|b| b.alg() != BucketAlg::Straw2)
    }

    /// Creates a weight set with the actual weights, for this number of positions. Returns false if it already exists.
    pub fn create_choose_args(&mut self, id: i64, positions: usize) -> bool {
        if self.choose_args.contains_key(&id) {
            return false;
        }
        let straw2 = self.buckets().filter(|b| b.alg() == BucketAlg::Straw2);
        let args: SortedMap<u32, ChooseArg> = straw2
            .map(|b| {
                let weight_set = vec![b.item_weights(); positions.max(1)];
                ((-1 - b.id).cast_unsigned(), ChooseArg { weight_set, ids: Vec::new() })
            })
            .collect();
        self.choose_args.insert(id, args);
        true
    }

    /// Adds a new bucket to all weight sets, with its usual weights.
    pub(crate) fn add_to_choose_args(&mut self, bucket: i32) {
        for id in self.choose_args.keys().copied().collect::<Vec<_>>() {
            self.weight_set_of(id, bucket, self.choose_args_positions(id).unwrap_or(1));
        }
    }

    pub fn remove_choose_args(&mut self, id: i64) {
        self.choose_args.remove(&id);
    }

    /// The number of weights per item in a set; `None` if there is no such set.
    pub fn choose_args_positions(&self, id: i64) -> Option<usize> {
        let args = self.choose_args.get(&id)?;
        Some(args.values().map(|a| a.weight_set.len()).max().unwrap_or(0).max(1))
    }

    /// Sets an item's weights in a weight set, in all buckets that contain it, and updates the sums above (Ceph:
    /// `choose_args_adjust_item_weight`). Returns whether any bucket contains the item.
    ///
    /// # Errors
    /// [`CrushError::Loop`] if a bucket contains itself.
    pub fn reweight_choose_args(&mut self, id: i64, item: i32, weights: &[u32]) -> Result<bool, CrushError> {
        if !self.choose_args.contains_key(&id) {
            return Ok(false);
        }
        let mut found = false;
        let mut open = vec![(item, weights.to_vec())];
        let mut steps = 0;
        while let Some((item, weights)) = open.pop() {
            let holders: Vec<i32> = self.buckets().filter(|b| b.items.contains(&item)).map(|b| b.id).collect();
            for holder in holders {
                found = true;
                steps += 1;
                if steps > self.buckets.len() * self.buckets.len() {
                    return Err(CrushError::Loop(self.item_name(holder).unwrap_or_default().to_owned()));
                }
                self.set_weights_in(id, holder, item, &weights);
                open.push((holder, self.weights_of_bucket(id, holder, weights.len())));
            }
        }
        Ok(found)
    }

    /// Gives a bucket the weight of its contents in all weight sets, wherever it is, and updates the sums above.
    pub(crate) fn sum_choose_args(&mut self, bucket: i32) -> Result<(), CrushError> {
        for id in self.choose_args.keys().copied().collect::<Vec<_>>() {
            let sums = self.weights_of_bucket(id, bucket, self.choose_args_positions(id).unwrap_or(1));
            self.reweight_choose_args(id, bucket, &sums)?;
        }
        Ok(())
    }

    /// What a bucket's contents weigh in a weight set, for each position. A bucket that the set lacks chooses by the
    /// usual weights.
    pub(crate) fn weights_of_bucket(&self, id: i64, bucket: i32, positions: usize) -> Vec<u32> {
        let arg = self.choose_args.get(&id).and_then(|args| args.get(&(-1 - bucket).cast_unsigned()));
        let sets = arg.map_or(&[][..], |arg| &arg.weight_set);
        let at = |position: usize| match sets.get(position).or(sets.last()) {
            Some(set) => set.iter().fold(0u32, |sum, w| sum.saturating_add(*w)),
            None => self.bucket(bucket).map_or(0, |b| b.weight),
        };
        (0..positions).map(at).collect()
    }

    fn set_weights_in(&mut self, id: i64, bucket: i32, item: i32, weights: &[u32]) {
        let Some(pos) = self.bucket(bucket).and_then(|b| b.position_of(item)) else { return };
        for (set, weight) in self.weight_set_of(id, bucket, weights.len()).iter_mut().zip(weights) {
            if let Some(slot) = set.get_mut(pos) {
                *slot = *weight;
            }
        }
    }

    /// A bucket's part of a weight set, which is created if it is missing. Empty unless the bucket is straw2.
    fn weight_set_of(&mut self, id: i64, bucket: i32, positions: usize) -> &mut [Vec<u32>] {
        let Some(b) = self.bucket(bucket).filter(|b| b.alg() == BucketAlg::Straw2) else { return &mut [] };
        let usual = b.item_weights();
        let arg = self.choose_args.entry(id).or_default().entry((-1 - bucket).cast_unsigned()).or_default();
        if arg.weight_set.is_empty() {
            arg.weight_set = vec![usual; positions];
        }
        &mut arg.weight_set
    }
}

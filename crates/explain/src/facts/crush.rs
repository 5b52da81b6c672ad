//! Where CRUSH rules can place copies (`osd crush dump`).

use serde_json::Value;
use sorted::{SortedMap, SortedSet};
use types::OsdId;

use super::json::{int, items, text};

#[derive(Debug, Clone, Default)]
struct Bucket {
    name: String,
    kind: String,
    /// (id, weight)
    items: Vec<(i64, i64)>,
}

#[derive(Debug, Clone, Default)]
pub struct Rule {
    pub name: String,
    /// The bucket that it takes, and its failure domain; `None` unless the rule is simply "take one bucket, choose a
    /// failure domain for each copy".
    pub shape: Option<(String, String)>,
    take: i64,
    /// The smallest and largest pool size that it accepts; from release 17 on, rules accept any.
    pub sizes: Option<(usize, usize)>,
    /// Whether it overrides how often CRUSH tries.
    sets_tries: bool,
}

/// See the file's documentation.
#[derive(Debug, Clone, Default)]
pub struct Crush {
    buckets: SortedMap<i64, Bucket>,
    classes: SortedMap<OsdId, String>,
    pub rules: SortedMap<i64, Rule>,
    /// The tunable `choose_total_tries`; 0 if it is unknown.
    total_tries: u32,
}

impl Crush {
    pub(super) fn decode(dump: &Value) -> Self {
        let bucket = |b: &Value| Bucket {
            name: text(b, "name"),
            kind: text(b, "type_name"),
            items: items(b, "items").map(|i| (int(i, "id"), int(i, "weight"))).collect(),
        };
        let class = |d: &Value| (int(d, "id") as OsdId, text(d, "class"));
        Self {
            buckets: items(dump, "buckets").map(|b| (int(b, "id"), bucket(b))).collect(),
            classes: items(dump, "devices").map(class).filter(|(_, c)| !c.is_empty()).collect(),
            rules: items(dump, "rules").map(|r| (int(r, "rule_id"), rule(r))).collect(),
            total_tries: int(&dump["tunables"], "choose_total_tries") as u32,
        }
    }

    pub fn host_of(&self, osd: OsdId) -> Option<&str> {
        let holds = |b: &&Bucket| !b.name.contains('~') && b.items.iter().any(|(id, _)| *id == i64::from(osd));
        self.buckets.values().find(holds).map(|b| b.name.as_str())
    }

    pub fn class_of(&self, osd: OsdId) -> Option<&str> {
        self.classes.get(&osd).map(String::as_str)
    }

    /// The OSDs that a rule may use, if their CRUSH weight is not zero.
    pub fn devices(&self, rule: i64) -> Option<SortedSet<OsdId>> {
        let rule = self.rules.get(&rule)?;
        rule.shape.as_ref()?;
        Some(self.osds_under(rule.take))
    }

    /// The failure domain of a rule, such as `host`; empty if the rule is too complex.
    pub fn domain(&self, rule: i64) -> &str {
        self.rules.get(&rule).and_then(|rule| rule.shape.as_ref()).map_or("", |(_, domain)| domain)
    }

    /// The other OSDs in the same failure domain, which a rule may use instead of this one; none if that is the OSD itself.
    pub fn neighbours(&self, rule: i64, osd: OsdId) -> Option<SortedSet<OsdId>> {
        let rule = self.rules.get(&rule)?;
        let (_, domain) = rule.shape.as_ref()?;
        let buckets = self.buckets_under(rule.take).into_iter().filter(|id| self.buckets[id].kind == *domain);
        let mut all = buckets.map(|id| self.osds_under(id)).find(|osds| osds.contains(&osd)).unwrap_or_default();
        all.remove(&osd);
        Some(all)
    }

    /// Whether all OSDs are down that are in the same rack, or in the same root if there are no racks: then something has
    /// failed that they share, and the monitors mark none of them out (`mon_osd_down_out_subtree_limit`).
    pub fn rack_is_down(&self, osd: OsdId, is_up: &dyn Fn(OsdId) -> bool) -> bool {
        let mut at = i64::from(osd);
        // No hierarchy is deeper.
        for _ in 0..16 {
            let holds = |(_, b): &(&i64, &Bucket)| !b.name.contains('~') && b.items.iter().any(|(id, _)| *id == at);
            let Some((id, bucket)) = self.buckets.iter().find(holds) else { return false };
            if !["host", "chassis"].contains(&bucket.kind.as_str()) {
                return !self.osds_under(*id).into_iter().any(is_up);
            }
            at = *id;
        }
        false
    }

    /// Whether clients find a rule for a pool of this size.
    pub fn takes_size(&self, rule: i64, size: usize) -> bool {
        let sizes = self.rules.get(&rule).and_then(|rule| rule.sizes);
        sizes.is_none_or(|(least, most)| (least..=most).contains(&size))
    }

    /// How many failure domains a rule finds if only these OSDs are usable; `None` if the rule is too complex.
    pub fn domains(&self, rule: i64, usable: &dyn Fn(OsdId) -> bool) -> Option<usize> {
        let rule = self.rules.get(&rule)?;
        let (_, domain) = rule.shape.as_ref()?;
        let devices = self.osds_under(rule.take);
        if domain == "osd" {
            return Some(devices.into_iter().filter(|osd| usable(*osd)).count());
        }
        let is_usable = |id: &i64| self.osds_under(*id).into_iter().any(usable);
        let buckets = self.buckets_under(rule.take);
        Some(buckets.iter().filter(|id| self.buckets[id].kind == *domain && is_usable(id)).count())
    }

    /// The failure domains of a rule, each with the chance that one try of CRUSH ends at one of its OSDs, the likeliest
    /// first; `None` if the rule is too complex.
    pub fn shares(&self, rule: i64, override_weight: &dyn Fn(OsdId) -> f64) -> Option<Vec<(String, f64)>> {
        let rule = self.rules.get(&rule)?;
        let (_, domain) = rule.shape.as_ref()?;
        let osds = |top: i64| {
            let items = self.buckets_under(top).into_iter().flat_map(|id| &self.buckets[&id].items);
            items.filter(|(id, w)| *id >= 0 && *w > 0).map(|(id, w)| (*id as OsdId, *w as f64))
        };
        let total: f64 = osds(rule.take).map(|(_, weight)| weight).sum();
        let share = |(osd, weight): (OsdId, f64)| weight * override_weight(osd) / total;
        let mut shares: Vec<(String, f64)> = if domain == "osd" {
            osds(rule.take).map(|osd| (format!("osd.{}", osd.0), share(osd))).collect()
        } else {
            let domains = self.buckets_under(rule.take).into_iter().filter(|id| self.buckets[id].kind == *domain);
            domains.map(|id| (self.buckets[&id].name.clone(), osds(id).map(share).sum())).collect()
        };
        shares.sort_by(|a, b| b.1.total_cmp(&a.1));
        Some(shares)
    }

    /// How often CRUSH tries to place a copy; `None` if that is unknown, or if the rule has a number of its own.
    pub fn tries(&self, rule: i64) -> Option<u32> {
        (!self.rules.get(&rule)?.sets_tries && self.total_tries > 0).then_some(self.total_tries)
    }

    fn buckets_under(&self, top: i64) -> SortedSet<i64> {
        let mut found = SortedSet::new();
        let mut left = vec![top];
        while let Some(id) = left.pop() {
            // Visits each bucket once, so that a dump with a cycle does no harm.
            if let Some(bucket) = self.buckets.get(&id).filter(|_| found.insert(id)) {
                left.extend(bucket.items.iter().filter(|(id, w)| *id < 0 && *w > 0).map(|(id, _)| *id));
            }
        }
        found
    }

    fn osds_under(&self, top: i64) -> SortedSet<OsdId> {
        if top >= 0 {
            return [top as OsdId].into();
        }
        let all = self.buckets_under(top);
        let items = all.iter().flat_map(|id| &self.buckets[id].items);
        items.filter(|(id, w)| *id >= 0 && *w > 0).map(|(id, _)| *id as OsdId).collect()
    }
}

fn rule(v: &Value) -> Rule {
    let steps: Vec<&Value> = items(v, "steps").filter(|s| !text(s, "op").starts_with("set_")).collect();
    let size = |key: &str| int(v, key).max(0) as usize;
    let sizes = v["max_size"].is_number().then(|| (size("min_size"), size("max_size")));
    let sets_tries = items(v, "steps").any(|s| text(s, "op") == "set_choose_tries");
    let mut rule = Rule { name: text(v, "rule_name"), sizes, sets_tries, ..Rule::default() };
    if let [take, choose, emit] = steps[..] {
        let op = text(choose, "op");
        let known = text(take, "op") == "take" && text(emit, "op") == "emit" && int(choose, "num") == 0;
        let leaf = op.starts_with("chooseleaf") || text(choose, "type") == "osd";
        if known && op.starts_with("choose") && leaf {
            rule.take = int(take, "item");
            rule.shape = Some((text(take, "item_name"), text(choose, "type")));
        }
    }
    rule
}

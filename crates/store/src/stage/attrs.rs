//! Attributes, of which large ones have a [base](crate::patch).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use denc::ByteStr;
use os::{Splice, TxOp};
use sorted::SortedMap;

use super::{Stage, owned};
use crate::kv::Table;
use crate::onode::Onode;
use crate::patch::{LARGE_ATTRIBUTE, Patch, base_key};

/// For each object. Every base is read with the onode, and compared with a new value.
const BASES_MAX: usize = 4;

impl Stage<'_> {
    pub(super) fn set_attrs(&mut self, onode: &mut Onode, attrs: &SortedMap<ByteStr, Bytes>) {
        let growth = |(name, value): (&ByteStr, &Bytes)| match onode.attrs.get(name) {
            Some(old) => value.len().saturating_sub(old.len()),
            None => name.len() + value.len(),
        };
        self.added_attr_bytes += attrs.iter().map(growth).sum::<usize>() as u64;
        onode.patches.retain(|name, patch| {
            let Some(value) = attrs.get(name) else { return true };
            let updated = patch.updated(&onode.attrs[name], value);
            if updated.is_none() {
                self.remove_base(patch);
            }
            updated.map(|updated| *patch = updated).is_some()
        });
        onode.attrs.extend(attrs.iter().map(|(name, value)| (name.clone(), owned(value))));
    }

    /// False if the object is left without the attribute.
    pub(super) fn splice_attr(&mut self, onode: &mut Onode, name: &ByteStr, splices: &[Splice]) -> bool {
        // Taken out, so that it can be changed in place.
        let Some((name, old)) = onode.attrs.remove_entry(name) else { return false };
        let old_len = old.len();
        let Some(new) = os::spliced(old, splices) else {
            self.remove_attr(onode, &name);
            return false;
        };
        if let Some(patch) = onode.patches.remove(&name) {
            match patch.spliced(old_len, splices, &new) {
                Some(updated) => drop(onode.patches.insert(name.clone(), updated)),
                None => self.remove_base(&patch),
            }
        }
        onode.attrs.insert(name, new);
        true
    }

    pub(super) fn remove_attr(&mut self, onode: &mut Onode, name: &ByteStr) {
        onode.attrs.remove(name);
        if let Some(patch) = onode.patches.remove(name) {
            self.remove_base(&patch);
        }
    }

    /// Removes the attributes that these operations name in one pass. One at a time, each would move all that follow it.
    pub(super) fn remove_attrs(&mut self, onode: &mut Onode, ops: &[TxOp]) {
        let names = ops.iter().filter_map(|op| if let TxOp::RmAttr { name, .. } = op { Some(name) } else { None });
        let names: BTreeSet<&ByteStr> = names.collect();
        onode.attrs.retain(|name, _| !names.contains(name));
        names.into_iter().filter_map(|name| onode.patches.remove(name)).for_each(|patch| self.remove_base(&patch));
    }

    pub(super) fn clear_attrs(&mut self, onode: &mut Onode) {
        onode.attrs.clear();
        std::mem::take(&mut onode.patches).values().for_each(|patch| self.remove_base(patch));
    }

    fn remove_base(&mut self, patch: &Patch) {
        self.changes.overlay.set(Table::Attribute, &base_key(patch.base), None);
    }

    /// Gives the large attributes of changed objects a base. New objects get none, since many never change again.
    pub(super) fn add_bases(&mut self) {
        if !self.shared.packer.is_allowed() {
            return;
        }
        let (overlay, next_id) = (&mut self.changes.overlay, &mut self.state.next_id);
        self.changes.slots.edit_changed(|onode| {
            if onode.attrs.values().all(|value| value.len() < LARGE_ATTRIBUTE) {
                return;
            }
            let Onode { attrs, patches, .. } = Arc::make_mut(onode);
            for (name, value) in attrs.iter().filter(|(_, value)| value.len() >= LARGE_ATTRIBUTE) {
                if patches.len() < BASES_MAX && !patches.contains_key(name) {
                    let base = std::mem::replace(next_id, *next_id + 1);
                    overlay.set(Table::Attribute, &base_key(base), Some(value));
                    patches.insert(name.clone(), Patch::empty(base, value));
                }
            }
        });
    }
}

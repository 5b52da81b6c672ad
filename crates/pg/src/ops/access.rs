//! What an op vector does, as far as its op codes and the object classes that it calls tell: reads, writes, locks.

use cls::Errno;
use messages::MOSDOp;
use types::errno::{EINVAL, EOPNOTSUPP, EPERM};
use types::osd_op::{self, OpArgs, OsdOp, osd_flag, watch_op};

use crate::object::Lock;

/// Ceph: `OpInfo`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Access {
    pub read: bool,
    pub write: bool,
    /// Works on the PG rather than an object (listings).
    pub pg_op: bool,
    /// Operations on cache tiers, which are refused.
    pub cache: bool,
    /// Ordered like a write although it only reads.
    pub rw_ordered: bool,
    /// Needs data from another OSD first. No later op may overtake it meanwhile.
    pub copies: bool,
    /// Watches or notifies. That takes effect only when it has committed.
    pub watches: bool,
    /// The client accepts positive results and per-op data from writes.
    pub returnvec: bool,
    /// Reads without saying how much.
    pub any_size: bool,
}

impl Access {
    /// # Errors
    /// The errno for the reply if an object class or method does not exist, or if the vector does nothing, or
    /// copies twice.
    pub fn of(msg: &MOSDOp) -> Result<Self, Errno> {
        if msg.has_flag(osd_flag::PARALLELEXEC) {
            return Err(EINVAL);
        }
        let mut access = Self {
            rw_ordered: msg.has_flag(osd_flag::RWORDERED),
            returnvec: msg.has_flag(osd_flag::RETURNVEC),
            ..Self::default()
        };
        for op in &msg.ops {
            access.add(op)?;
        }
        // Writes return next to nothing.
        access.any_size = !access.write && msg.may_return_more();
        let nothing = !(access.read || access.write || access.pg_op || access.cache || access.rw_ordered);
        if msg.ops.is_empty() || nothing { Err(EINVAL) } else { Ok(access) }
    }

    /// What the vector does other than by calling classes.
    pub(crate) fn without_calls(msg: &MOSDOp) -> Self {
        let mut access = Self::default();
        for op in msg.ops.iter().filter(|op| !is_call(op)) {
            access.add(op).expect("only calls can be wrong");
        }
        access
    }

    fn add(&mut self, op: &OsdOp) -> Result<(), Errno> {
        self.watches |= matches!(op.args, OpArgs::Watch { .. } | OpArgs::Notify { .. });
        match op.args {
            OpArgs::Cls { .. } => {
                let method = Call::parse(op)?.method;
                self.read |= method.flags.reads();
                self.write |= method.flags.writes();
                return Ok(());
            }
            // A ping changes nothing, but must stay behind earlier writes.
            OpArgs::Watch { op: watch_op::PING, .. } => {
                self.rw_ordered = true;
                self.read = true;
                return Ok(());
            }
            // The effect of a watch depends on the existing ones.
            OpArgs::Watch { .. } => self.read = true,
            // An op keeps one fetched object, so two sources would replace each other for ever.
            OpArgs::CopyFrom { .. } if self.copies => return Err(EINVAL),
            OpArgs::CopyFrom { .. } => self.copies = true,
            _ => (),
        }
        self.write |= osd_op::is_write(op.op);
        self.read |= osd_op::is_read(op.op);
        self.pg_op |= osd_op::is_pg(op.op);
        self.cache |= osd_op::is_cache(op.op);
        Ok(())
    }

    /// Whether the op waits for earlier writes and for degraded objects.
    pub fn write_ordered(&self) -> bool {
        self.write || self.cache || self.rw_ordered
    }

    /// Whether it is a write that depends on what it reads, and on nothing but its object.
    pub fn is_pipelined_update(&self) -> bool {
        self.read && self.write && !(self.copies || self.watches || self.cache || self.pg_op)
    }

    /// The lock that the op needs. A read holds it until it is done, a write until all members have committed.
    pub fn lock(&self) -> Lock {
        match (self.write_ordered(), self.read || self.copies) {
            (true, true) => Lock::Exclusive,
            (true, false) => Lock::Write,
            (false, _) => Lock::Read,
        }
    }
}

fn is_call(op: &OsdOp) -> bool {
    matches!(op.args, OpArgs::Cls { .. })
}

/// The classes that a vector calls, for which [`Access::of`] has found no error.
pub(crate) fn calls(msg: &MOSDOp) -> impl Iterator<Item = Call> {
    let calls = msg.ops.iter().filter(|op| is_call(op));
    calls.map(|op| Call::parse(op).expect("such a vector is refused when it arrives"))
}

/// A parsed `CALL`.
pub(crate) struct Call {
    pub class: &'static cls::Class,
    pub method: &'static cls::Method,
    pub input: bytes::Bytes,
}

impl Call {
    /// # Errors
    /// EPERM for a class that does not exist (Ceph: it is not in `osd_class_load_list`), EOPNOTSUPP for a
    /// method that its class does not have.
    pub fn parse(op: &OsdOp) -> Result<Self, Errno> {
        let OpArgs::Cls { class_len, method_len, indata_len, .. } = op.args else { return Err(EINVAL) };
        let (class_end, method_end) = (usize::from(class_len), usize::from(class_len) + usize::from(method_len));
        let end = method_end + indata_len as usize;
        if op.indata.len() < end {
            return Err(EINVAL);
        }
        let class = cls::find(&op.indata[..class_end]).ok_or(EPERM)?;
        let method = class.method(&op.indata[class_end..method_end]).ok_or(EOPNOTSUPP)?;
        Ok(Self { class, method, input: op.indata.slice(method_end..end) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_write_passes_a_copy_that_is_being_fetched() {
        let args = OpArgs::CopyFrom { snapid: types::SNAP_HEAD, src_version: 0, flags: 0, src_fadvise_flags: 0 };
        let mut access = Access::default();
        access.add(&OsdOp::new(osd_op::op::COPY_FROM, args, "")).unwrap();
        assert!(access.write && !access.read);
        assert_eq!(access.lock(), Lock::Exclusive);
    }
}

//! The encoding of a message's fields.
//!
//! Most messages are a list of fields in a fixed order, with newer fields appended. The macro [`message!`] takes that
//! list. The few others implement [`Payload`] directly.

use denc::{Decode, DecodeError, Decoder, Encode, Encoder};

use crate::MessageFrame;

/// The encoding of one type of message.
pub trait Payload: Sized {
    /// The type number in the header.
    const KIND: u16;
    /// Ceph's class name.
    const NAME: &'static str;
    /// The version that is written, and the newest that can be read (Ceph: `HEAD_VERSION`).
    const VERSION: u16;
    /// The oldest version whose readers can read what is written (Ceph: `COMPAT_VERSION`).
    const COMPAT: u16;
    /// The priority that the sender usually gives it.
    const PRIORITY: u16 = crate::PRIO_DEFAULT;

    /// Writes the front to `e`. `frame` has the versions above; sets the data, and versions if they differ.
    fn encode_payload(&self, e: &mut Encoder, frame: &mut MessageFrame);

    /// Reads the front from `d`. `frame` has the sender's version and the data.
    ///
    /// # Errors
    /// If a field does not decode. Remaining bytes are fields of a newer version and are ignored.
    fn decode_payload(d: &mut Decoder, frame: &MessageFrame) -> Result<Self, DecodeError>;
}

/// The first fields of messages that go through a monitor's services (Ceph: `PaxosServiceMessage`).
/// `version` is the map version that the sender has or wants. The other fields are obsolete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Paxos {
    pub version: u64,
    pub session_mon: i16,
    pub session_mon_tid: u64,
}

impl Default for Paxos {
    fn default() -> Self {
        Self { version: 0, session_mon: -1, session_mon_tid: 0 }
    }
}

impl From<u64> for Paxos {
    fn from(version: u64) -> Self {
        Self { version, ..Self::default() }
    }
}

impl Encode for Paxos {
    fn encode(&self, e: &mut Encoder) {
        e.u64(self.version);
        e.u16(self.session_mon.cast_unsigned());
        e.u64(self.session_mon_tid);
    }
}

impl Decode for Paxos {
    const MIN_SIZE: usize = 18;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { version: d.u64()?, session_mon: d.u16()?.cast_signed(), session_mon_tid: d.u64()? })
    }
}

/// `blkin_trace_info`: ids for tracing with blkin, which is not supported: they are written as zeros and ignored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trace(pub [u64; 3]);

impl Encode for Trace {
    fn encode(&self, e: &mut Encoder) {
        self.0.iter().for_each(|id| e.u64(*id));
    }
}

impl Decode for Trace {
    const MIN_SIZE: usize = 24;
    fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self([d.u64()?, d.u64()?, d.u64()?]))
    }
}

/// Implements [`Payload`] for a struct: type number, version, oldest reader, then the fields in the order of the front.
///
/// - `field` (or `pgid.shard`): in all versions.
/// - `since N field`: since version N; `since N field or other` takes `other`'s value before that.
/// - `pad N`: N bytes of zero, ignored when read.
/// - `data field`: the data segment. With `data field at place`, the field is a [`types::DataSegment`], and the function
///   `place` finds in it how the receiver should align it.
/// - `old N`: messages of versions below N are refused.
macro_rules! message {
    ($name:ident = $kind:literal, v $version:literal / $compat:literal $(, prio $prio:ident)?; $($layout:tt)*) => {
        impl crate::payload::Payload for $name {
            const KIND: u16 = $kind;
            const NAME: &'static str = stringify!($name);
            const VERSION: u16 = $version;
            const COMPAT: u16 = $compat;
            $(const PRIORITY: u16 = crate::$prio;)?

            #[allow(unused_variables, reason = "a message may be empty")]
            fn encode_payload(&self, e: &mut denc::Encoder, frame: &mut crate::MessageFrame) {
                crate::payload::message!(@encode self e frame; $($layout)*);
            }

            #[allow(
                unused_variables,
                unused_mut,
                clippy::field_reassign_with_default,
                reason = "a message may be empty"
            )]
            fn decode_payload(d: &mut denc::Decoder, frame: &crate::MessageFrame) -> Result<Self, denc::DecodeError> {
                let mut m = Self::default();
                crate::payload::message!(@decode m d frame; $($layout)*);
                Ok(m)
            }
        }
    };

    (@encode $m:ident $e:ident $w:ident;) => {};
    (@encode $m:ident $e:ident $w:ident; data $field:ident at $place:ident $(, $($rest:tt)*)?) => {
        $w.data_off = $place(&$m.$field);
        $w.data = $m.$field.clone();
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };
    (@encode $m:ident $e:ident $w:ident; data $field:ident $(, $($rest:tt)*)?) => {
        $w.data = $m.$field.clone().into();
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };
    (@encode $m:ident $e:ident $w:ident; pad $n:literal $(, $($rest:tt)*)?) => {
        $e.raw(&[0; $n]);
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };
    (@encode $m:ident $e:ident $w:ident; old $v:literal $(, $($rest:tt)*)?) => {
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };
    (@encode $m:ident $e:ident $w:ident; since $v:literal pad $n:literal $(, $($rest:tt)*)?) => {
        $e.raw(&[0; $n]);
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };
    (@encode $m:ident $e:ident $w:ident; since $v:literal $($f:ident).+ $(or $($o:ident).+)? $(, $($rest:tt)*)?) => {
        $e.put(&$m.$($f).+);
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };
    (@encode $m:ident $e:ident $w:ident; $($f:ident).+ $(, $($rest:tt)*)?) => {
        $e.put(&$m.$($f).+);
        $(crate::payload::message!(@encode $m $e $w; $($rest)*);)?
    };

    (@decode $m:ident $d:ident $w:ident;) => {};
    (@decode $m:ident $d:ident $w:ident; data $field:ident at $place:ident $(, $($rest:tt)*)?) => {
        $m.$field = $w.data.clone();
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; data $field:ident $(, $($rest:tt)*)?) => {
        $m.$field = $w.data.to_bytes();
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; pad $n:literal $(, $($rest:tt)*)?) => {
        $d.skip($n)?;
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; old $v:literal $(, $($rest:tt)*)?) => {
        crate::payload::refuse_older($w, $v, <Self as crate::payload::Payload>::NAME)?;
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; since $v:literal pad $n:literal $(, $($rest:tt)*)?) => {
        if $w.version >= $v {
            $d.skip($n)?;
        }
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; since $v:literal $($f:ident).+ or $($o:ident).+ $(, $($rest:tt)*)?) => {
        $m.$($f).+ = if $w.version >= $v { $d.get()? } else { $m.$($o).+.clone() };
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; since $v:literal $($f:ident).+ $(, $($rest:tt)*)?) => {
        if $w.version >= $v {
            $m.$($f).+ = $d.get()?;
        }
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
    (@decode $m:ident $d:ident $w:ident; $($f:ident).+ $(, $($rest:tt)*)?) => {
        $m.$($f).+ = $d.get()?;
        $(crate::payload::message!(@decode $m $d $w; $($rest)*);)?
    };
}
pub(crate) use message;

/// Refuses encodings that are older than all supported releases.
pub(crate) fn refuse_older(frame: &MessageFrame, oldest: u16, what: &'static str) -> Result<(), DecodeError> {
    if frame.version < oldest {
        return Err(DecodeError::TooOld { what, version: frame.version.to_le_bytes()[0] });
    }
    Ok(())
}

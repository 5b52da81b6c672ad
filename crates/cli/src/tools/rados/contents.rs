//! A whole object in memory, for `cp`, `cppool`, `export` and `import`. Most are read and written in one request, and so
//! atomically.

use ::rados::{ObjectOp, OpReply};
use bytes::Bytes;
use denc::Decoder;
use types::errno::{EIO, ENOENT};
use types::{OsdOp, op_flag};

use super::object::{OMAP_PAGE, Pairs, decoded};
use super::{Ctx, Failure, failed};

/// How often an object is read that changes between the requests.
const ATTEMPTS: usize = 3;
/// The size of a write: an object of an image, and some omap.
const REQUEST_BYTES: usize = 5 << 20;
/// What each operation counts at least, to limit their number.
const OP_BYTES_MIN: usize = 64 << 10;

/// The result of the cluster, if it could be asked.
pub(super) type Answer<T> = Result<Result<T, i32>, Failure>;

#[derive(Debug, Default)]
pub(super) struct Contents {
    /// Pieces with their offsets.
    pub data: Vec<(u64, Bytes)>,
    pub attrs: Pairs,
    pub omap_header: Bytes,
    pub omap_pages: Vec<Pairs>,
}

impl Contents {
    /// Reads `piece` bytes of data at a time. `None` if there is no such object: listings include removed objects that a
    /// snapshot still has.
    pub fn read(ctx: &mut Ctx, object: &ObjectOp, piece: u64, what: &str) -> Result<Option<Self>, Failure> {
        for attempt in 1.. {
            match Self::read_once(ctx, object, piece)? {
                Ok((contents, true)) => return Ok(Some(contents)),
                Ok((contents, false)) if attempt == ATTEMPTS => {
                    crate::complain!("WARNING: {} keeps changing, so its copy mixes several versions", object.oid);
                    return Ok(Some(contents));
                }
                Ok(_) => {}
                Err(ENOENT) => break,
                Err(errno) => return Err(failed(what, errno)),
            }
        }
        Ok(None)
    }

    /// Also returns whether all of it has the same version.
    fn read_once(ctx: &mut Ctx, object: &ObjectOp, piece: u64) -> Answer<(Self, bool)> {
        let (mut contents, mut versions) = (Self::default(), Vec::new());
        loop {
            let after =
                contents.omap_pages.last().and_then(|page| page.keys().next_back()).cloned().unwrap_or_default();
            let mut op = object.clone().stat().read(contents.size(), piece).omap_get(after.as_bytes(), OMAP_PAGE);
            if versions.is_empty() {
                op = op.getxattrs().omap_get_header();
            }
            let reply = ctx.session.op(op)?;
            versions.push(reply.version);
            match reply.ok().and_then(|reply| contents.add(&reply).map_err(|_| EIO)) {
                Ok(true) => {}
                Ok(false) => return Ok(Ok((contents, versions.iter().all(|version| *version == versions[0])))),
                Err(errno) => return Ok(Err(errno)),
            }
        }
    }

    fn size(&self) -> u64 {
        self.data.last().map_or(0, |(offset, data)| offset + data.len() as u64)
    }

    /// Takes a reply for [`Self::read_once`]. Returns whether there is more.
    fn add(&mut self, reply: &OpReply) -> Result<bool, denc::DecodeError> {
        let (size, data, mut omap) = (Decoder::new(reply.data(0)).u64()?, reply.data(1), Decoder::new(reply.data(2)));
        let (page, has_more_keys): (Pairs, _) = (omap.get()?, omap.bool()?);
        if !data.is_empty() {
            self.data.push((self.size(), data));
        }
        if !page.is_empty() {
            self.omap_pages.push(page);
        }
        if reply.ops.len() > 3 {
            (self.attrs, self.omap_header) = (denc::from_bytes(reply.data(3))?, reply.data(4));
        }
        Ok(has_more_keys || self.size() < size)
    }

    /// Replaces the object; unless `may_replace`, EEXIST if there is one. An object that remains incomplete is removed.
    pub fn write(&self, ctx: &mut Ctx, object: &ObjectOp, may_replace: bool) -> Answer<()> {
        let first = if may_replace { emptying(ctx, object)? } else { object.clone().create(true) };
        for (n, request) in self.requests(object, first).into_iter().enumerate() {
            if let Err(errno) = ctx.session.op(request)?.ok() {
                if n > 0 {
                    ctx.session.op(object.clone().remove_to_free_space())?;
                }
                return Ok(Err(errno));
            }
        }
        Ok(Ok(()))
    }

    fn requests(&self, object: &ObjectOp, first: ObjectOp) -> Vec<ObjectOp> {
        let mut request = self.attrs.iter().fold(first, |op, (name, value)| op.setxattr(name.as_bytes(), value));
        if !self.omap_header.is_empty() {
            request = request.omap_set_header(self.omap_header.clone());
        }
        let mut rest = self.data.iter().fold(object.clone(), |op, (offset, data)| op.write(*offset, data.clone()));
        for page in &self.omap_pages {
            rest = rest.omap_set(page.iter().map(|(key, value)| (key.as_bytes(), &value[..])));
        }
        let (mut requests, mut bytes) = (Vec::new(), 0);
        for op in rest.ops {
            if bytes > 0 && bytes + op.indata.len() > REQUEST_BYTES {
                requests.push(std::mem::replace(&mut request, object.clone()));
                bytes = 0;
            }
            bytes += op.indata.len().max(OP_BYTES_MIN);
            request = request.push(op);
        }
        requests.push(request);
        requests
    }
}

/// The operations that create or empty an object. Removing it would disconnect its watchers.
fn emptying(ctx: &mut Ctx, object: &ObjectOp) -> Result<ObjectOp, Failure> {
    let clear = match ctx.session.op(object.clone().getxattrs())?.ok() {
        Ok(reply) => {
            let attrs: Pairs = decoded(&reply, 0, "error getting xattr set")?;
            attrs.keys().fold(object.clone().omap_clear(), |op, name| op.rmxattr(name.as_bytes()))
        }
        // It does not exist, or we may only write.
        Err(_) => object.clone().remove(),
    };
    let ops = clear.ops.into_iter().map(|op| OsdOp { flags: op_flag::FAILOK, ..op });
    Ok(ops.fold(object.clone(), ObjectOp::push).write_full(Bytes::new()))
}

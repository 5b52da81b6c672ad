//! Whether a client may run a command, by the capabilities of its key for managers.

use std::net::IpAddr;

use auth::caps::{Access, MgrCaps, MgrRequest};
use node::ConnId;
use sorted::SortedMap;
use types::command::{Args, Command};
use types::errno::EACCES;

use crate::commands::{Reply, command_of};
use crate::images::{DEFAULT_POOL, IMAGE_ARGS};
use crate::mgr::Mgr;

const ACCESS_DENIED: &str = "access denied: does your client key have mgr caps? See \
                             http://docs.ceph.com/en/latest/mgr/administrator/#client-authentication";

/// What `command` needs, by the permissions in its description.
pub fn access_of(command: &Command) -> Access {
    let has = |letter| command.perm.contains(letter);
    Access { read: has('r'), write: has('w'), exec: has('x') }
}

/// The arguments of a command as capabilities compare them (Ceph: `_generate_command_map`).
pub fn comparable(args: &Args) -> SortedMap<String, String> {
    let mut found = SortedMap::new();
    for (name, value) in args.entries().filter(|(name, _)| *name != "prefix") {
        let list = args.list(name);
        if name == "caps" && list.len().is_multiple_of(2) {
            found.extend(list.chunks(2).map(|pair| (format!("caps_{}", pair[0]), pair[1].clone())));
        } else if value.is_array() {
            found.insert(name.clone(), format!("[{}]", list.join(",")));
        } else {
            found.extend(args.text(name).map(|text| (name.clone(), text)));
        }
    }
    found
}

/// The Python module that has a command in Ceph, by its first word. Empty for commands of the manager itself.
fn module_of(command: &Command) -> &'static str {
    let mut words = command.sig.split_whitespace();
    match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
        _ if command.module != "mgr" => "",
        ("config", _) => "",
        ("rbd", _) => "rbd_support",
        ("osd", "status") => "status",
        ("osd", _) => "pg_autoscaler",
        ("device", "monitoring" | "check-health" | "get-health-metrics") => "devicehealth",
        ("device", _) => "",
        (first, _) => first,
    }
}

/// The pool and namespace that a command about images is for: `[POOL/[NAMESPACE/]]IMAGE` of a task, or `[POOL[/NAMESPACE]]`
/// of statistics. `None` if it names no place, or none that exists.
fn place_of_images(module: &str, args: &Args) -> Option<(String, String)> {
    if module != "rbd_support" {
        return None;
    }
    let image = IMAGE_ARGS.iter().find_map(|name| args.text(name));
    let spec = match image {
        Some(image) => image.rsplit_once('/').map_or(DEFAULT_POOL, |(place, _)| place).to_owned(),
        None if args.prefix().starts_with("rbd perf image ") => args.text("pool_spec").unwrap_or_default(),
        None => return None,
    };
    let (pool, namespace) = spec.split_once('/').unwrap_or((&spec, ""));
    Some((pool.to_owned(), namespace.to_owned()))
}

/// The images that a client may use with a command. Ceph's modules ask this themselves, after the command as such was
/// allowed (Ceph: `ActivePyModule::is_authorized`).
#[derive(Debug, Clone, PartialEq)]
pub struct Places {
    pub caps: MgrCaps,
    pub addr: IpAddr,
    /// What the command needs.
    pub access: Access,
}

impl Places {
    pub fn allow(&self, pool: &str, namespace: &str) -> bool {
        let args = [("pool", pool), ("namespace", namespace)].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        let Self { caps, addr, access } = self;
        let (service, module) = ("py", "rbd_support");
        caps.allows(&MgrRequest { service, module, command: "", args: &args, access: *access, addr: *addr })
    }
}

impl Mgr {
    /// `None` if the client has left.
    pub(crate) fn places(&self, conn: ConnId, cmd: &[String]) -> Option<Places> {
        let session = self.session(conn)?;
        let command = Args::parse(cmd).ok().and_then(|args| command_of(args.prefix()));
        let access = command.map_or(Access { read: true, write: true, exec: true }, access_of);
        Some(Places { caps: session.caps.clone(), addr: session.peer.ip(), access })
    }

    /// The reply to a command that the client may not run. `is_tell`: it is for the manager itself, which needs `allow *`.
    pub(crate) fn refusal(&mut self, conn: ConnId, cmd: &[String], is_tell: bool) -> Option<Reply> {
        let session = self.session(conn)?;
        let args = Args::parse(cmd).ok().filter(|args| args.prefix() != "get_command_descriptions")?;
        let command = command_of(args.prefix()).filter(|_| !is_tell);
        let needs = match command {
            // Whoever may do something may learn that there is no such command.
            None if !is_tell && session.caps.allows_something(session.peer.ip()) => return None,
            None if session.caps.allows_all() => return None,
            None => "allow *".to_owned(),
            Some(command) => {
                let module = module_of(command);
                let service = if module.is_empty() { command.module } else { "py" };
                let request = MgrRequest {
                    service,
                    module,
                    command: args.prefix(),
                    args: &comparable(&args),
                    access: access_of(command),
                    addr: session.peer.ip(),
                };
                if session.caps.allows(&request) {
                    let (pool, namespace) = place_of_images(module, &args)?;
                    if self.places(conn, cmd)?.allow(&pool, &namespace) {
                        return None;
                    }
                    let rs = format!("not authorized on pool={pool}, namespace={namespace}{ACCESS_DENIED}");
                    return Some(Reply { r: -EACCES, rs, ..Reply::default() });
                }
                match module {
                    "" => format!("allow service {service} {}", command.perm),
                    module => format!("allow module {module} {}", command.perm),
                }
            }
        };
        let text = format!("'{}' needs the capability mgr \"{needs}\"", args.prefix());
        let text = format!("{} at {} may not do this: {text}", session.peer.entity, session.peer.ip());
        self.refused.push(text);
        Some(Reply { r: -EACCES, rs: ACCESS_DENIED.to_owned(), ..Reply::default() })
    }

    /// What was refused since the last call, for the cluster log.
    pub fn take_refused(&mut self) -> Vec<String> {
        std::mem::take(&mut self.refused)
    }
}

#[cfg(test)]
mod tests {
    use node::Peer;
    use types::options::Config;
    use types::{EntityAddrVec, EntityName};

    use super::*;

    const CONN: ConnId = ConnId(1);

    #[test]
    fn a_key_for_one_pool_reaches_no_images_elsewhere() {
        let mut mgr = Mgr::new("a", &Config::daemon());
        let (caps, entity) = ("profile rbd pool=mine namespace=ns".to_owned(), "client.tenant".to_owned());
        let (name, addrs) = (EntityName::client(7), EntityAddrVec::default());
        mgr.connected(CONN, Peer { name, addrs, features: 0, global_id: 7, entity, caps }, false, &mut Vec::new());
        let mut is_refused = |command: &str, name: &str, value: &str| {
            let cmd = format!(r#"{{"prefix": "rbd {command}", "{name}": "{value}"}}"#);
            mgr.refusal(CONN, &[cmd], false).is_some()
        };
        let on_images = [
            ("task add flatten", "image_spec"),
            ("task add remove", "image_spec"),
            ("task add trash remove", "image_id_spec"),
            ("task add migration execute", "image_spec"),
            ("task add migration commit", "image_spec"),
            ("task add migration abort", "image_spec"),
        ];
        for (command, name) in on_images {
            assert!(!is_refused(command, name, "mine/ns/x"), "{command}");
            for other in ["x", "rbd/x", "mine/x", "mine/other/x", "other/ns/x"] {
                assert!(is_refused(command, name, other), "{command} {other}");
            }
        }
        for command in ["perf image stats", "perf image counters"] {
            assert!(!is_refused(command, "pool_spec", "mine/ns"), "{command}");
            for other in ["", "mine", "other", "other/ns"] {
                assert!(is_refused(command, "pool_spec", other), "{command} {other}");
            }
        }
    }
}

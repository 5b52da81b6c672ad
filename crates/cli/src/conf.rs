//! The configuration file of a cluster, and the monitors that it names.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::Path;

use anyhow::{Context, Result, bail};
use types::conf::places;
use types::{AddrType, EntityAddr, options};

pub use types::conf::Conf;

/// Reads a file.
///
/// # Errors
/// If there is none, or a line of it cannot be read.
pub fn read(path: &Path) -> Result<Conf> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        bail!("cannot read {}: it is in UTF-16; save it as UTF-8", path.display());
    }
    let text = String::from_utf8(bytes).map_err(|e| {
        let line = e.as_bytes()[..e.utf8_error().valid_up_to()].iter().filter(|b| **b == b'\n').count() + 1;
        anyhow::anyhow!("cannot read {}: line {line} is not in UTF-8", path.display())
    })?;
    Conf::parse(&text).with_context(|| format!("cannot read {}", path.display()))
}

/// The monitors' addresses for the client `who`: from `mon_host`, or else from `mon_addr` in the monitors' own sections
/// (Ceph: `MonMap::build_initial`).
///
/// # Errors
/// If no monitor is named, or none of the addresses is usable.
pub fn monitors(conf: &Conf, who: &str) -> Result<Vec<EntityAddr>> {
    if let Some(text) = conf.get(who, "mon_host").filter(|text| !text.is_empty()) {
        return addresses(text).context("mon_host");
    }
    let mons = conf.sections().filter(|section| section.strip_prefix("mon.").is_some_and(|id| !id.is_empty()));
    let texts: Vec<&str> = mons.filter_map(|mon| conf.get(mon, "mon_addr")).collect();
    if texts.is_empty() {
        bail!("no monitors configured: set mon_host, or mon_addr in a section [mon.X]");
    }
    addresses(&texts.join(",")).context("mon_addr")
}

/// Whether daemons accept clients of messenger v1, with this value of `ms_bind_msgr1`.
pub fn accepts_v1(value: Option<&str>) -> bool {
    is_on("ms_bind_msgr1", value)
}

/// Whether a daemon's store tells its device or file system which space is free.
pub fn discards(conf: &Conf, who: &str) -> bool {
    const NAME: &str = "bdev_enable_discard";
    is_on(NAME, conf.get(who, NAME))
}

/// For an option that is on by default. An invalid value is ignored.
fn is_on(name: &str, value: Option<&str>) -> bool {
    let checked = value.and_then(|value| options::find(name)?.check(value).ok());
    checked.is_none_or(|value| value == "true")
}

/// The msgr2 addresses in a text such as the value of `mon_host`. Host names are resolved; a name that cannot be
/// resolved is ignored if another address is usable.
///
/// # Errors
/// If the text contains something that is not an address, or no usable address.
pub fn addresses(text: &str) -> Result<Vec<EntityAddr>> {
    let (mut found, mut unresolved) = (Vec::new(), None);
    for place in places(text)?.into_iter().filter(|place| place.kind == AddrType::Msgr2) {
        let socks: Vec<SocketAddr> = match place.host.parse::<IpAddr>() {
            Ok(ip) => vec![(ip, place.port).into()],
            Err(_) => match (place.host.as_str(), place.port).to_socket_addrs() {
                Ok(socks) => socks.collect(),
                Err(e) => {
                    unresolved = Some(format!("cannot resolve host '{}': {e}", place.host));
                    continue;
                }
            },
        };
        let new = socks.into_iter().map(|sock| EntityAddr::msgr2(sock, place.nonce));
        let new: Vec<_> = new.filter(|addr| !found.contains(addr)).collect();
        found.extend(new);
    }
    match unresolved {
        _ if !found.is_empty() => Ok(found),
        Some(error) => bail!("{error}"),
        None if text.trim().is_empty() => bail!("it is empty"),
        None => bail!(
            "'{text}' has only v1 addresses, for Ceph's old protocol; use the monitors' v2 addresses, usually on port 3300"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Result<Vec<String>, String> {
        let conf = Conf::parse(text).expect("it can be read");
        monitors(&conf, "client.admin")
            .map(|all| all.iter().map(ToString::to_string).collect())
            .map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn monitors_are_found_by_mon_host_or_by_their_sections() {
        assert_eq!(found("mon host = 127.0.0.1\n"), Ok(vec!["v2:127.0.0.1:3300/0".to_owned()]));
        let sections = "[mon.a]\nmon addr = 127.0.0.1:4000\n[mon.b]\nhost = x\nmon addr = v2:[::1]:4001/0\n";
        let both = vec!["v2:127.0.0.1:4000/0".to_owned(), "v2:[::1]:4001/0".to_owned()];
        assert_eq!(found(sections), Ok(both));
        assert_eq!(found(&format!("[client]\nmon-host = 127.0.0.1:1\n{sections}")).unwrap(), ["v2:127.0.0.1:1/0"]);
    }

    #[test]
    fn an_error_says_why_no_monitor_is_found() {
        for (text, why) in [
            ("", "no monitors configured: set mon_host, or mon_addr in a section [mon.X]"),
            (
                "mon_host = 127.0.0.1:6789\n",
                "mon_host: '127.0.0.1:6789' has only v1 addresses, for Ceph's old protocol; use the monitors' v2 addresses, usually on port 3300",
            ),
            (
                "mon_host = http://x\n",
                "mon_host: invalid address 'http://x': use a form like 10.0.0.1, host.name:3300, [::1]:3300 or v2:10.0.0.1:3300",
            ),
        ] {
            assert_eq!(found(text), Err(why.to_owned()), "{text}");
        }
    }
}

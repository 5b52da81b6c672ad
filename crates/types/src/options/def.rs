//! The table of options, and the valid values of each.

use std::sync::LazyLock;

use sorted::SortedMap;

use super::value;
use crate::dump::Dump;

/// The type of an option's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionKind {
    Str,
    Int,
    UInt,
    Float,
    Bool,
    Addr,
    AddrVec,
    Uuid,
    /// Bytes, with `K`, `M`, `G`, `T` accepted.
    Size,
    Secs,
    Millisecs,
}

impl OptionKind {
    fn parse(s: &str) -> Self {
        match s {
            "int" => Self::Int,
            "uint" => Self::UInt,
            "float" => Self::Float,
            "bool" => Self::Bool,
            "addr" => Self::Addr,
            "addrvec" => Self::AddrVec,
            "uuid" => Self::Uuid,
            "size" => Self::Size,
            "secs" => Self::Secs,
            "millisecs" => Self::Millisecs,
            _ => Self::Str,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Str => "str",
            Self::Int => "int",
            Self::UInt => "uint",
            Self::Float => "float",
            Self::Bool => "bool",
            Self::Addr => "addr",
            Self::AddrVec => "addrvec",
            Self::Uuid => "uuid",
            Self::Size => "size",
            Self::Secs => "secs",
            Self::Millisecs => "millisecs",
        }
    }
}

/// One option of release 16.2.15.
#[derive(Debug, Clone)]
pub struct OptionDef {
    pub name: &'static str,
    pub kind: OptionKind,
    /// `basic`, `advanced` or `dev`.
    pub level: &'static str,
    pub default: &'static str,
    /// The default for daemons, if it differs from that for clients; else empty.
    pub daemon_default: &'static str,
    pub min: &'static str,
    pub max: &'static str,
    pub runtime: bool,
    pub services: Vec<&'static str>,
    pub flags: Vec<&'static str>,
    pub allowed: Vec<&'static str>,
    pub see_also: Vec<&'static str>,
    pub tags: Vec<&'static str>,
}

static TABLE: LazyLock<SortedMap<&'static str, OptionDef>> = LazyLock::new(|| {
    include_str!("../../data/options.tsv").lines().filter(|l| !l.starts_with('#')).map(parse_row).collect()
});

fn parse_row(line: &'static str) -> (&'static str, OptionDef) {
    let f: Vec<&'static str> = line.split('\t').collect();
    let list = |s: &'static str| s.split(',').filter(|s| !s.is_empty()).collect();
    let kind = OptionKind::parse(f[1]);
    // Once for each such option of the table.
    let canonical = |text: &'static str| match text.parse::<f64>() {
        Ok(v) if kind == OptionKind::Float => &*float(v).leak(),
        _ => text,
    };
    let def = OptionDef {
        name: f[0],
        kind,
        level: f[2],
        default: canonical(f[3]),
        daemon_default: canonical(f[4]),
        min: f[5],
        max: f[6],
        runtime: f[7] == "1",
        services: list(f[8]),
        flags: list(f[9]),
        // The empty text may be one of them.
        allowed: f[10].split_terminator(',').collect(),
        see_also: list(f[11]),
        tags: list(f[12]),
    };
    (f[0], def)
}

/// In the form in which Ceph stores and shows it.
fn float(v: f64) -> String {
    format!("{v:.6}")
}

/// All options, sorted by name.
pub fn all() -> impl Iterator<Item = &'static OptionDef> {
    TABLE.values()
}

impl OptionDef {
    /// As `config help` prints it, with our own descriptions.
    pub fn dump(&self) -> Dump {
        let list = |items: &[&'static str]| Dump::arr("item", items.iter().copied());
        let daemon = match self.daemon_default {
            "" => Dump::from(""),
            text => self.typed(text),
        };
        let d = Dump::obj()
            .with("name", self.name)
            .with("type", self.kind.as_str())
            .with("level", self.level)
            .with("desc", self.note())
            .with("long_desc", "")
            .with("default", self.typed(self.default))
            .with("daemon_default", daemon)
            .with("tags", list(&self.tags))
            .with("services", list(&self.services))
            .with("see_also", list(&self.see_also));
        let d = if self.kind == OptionKind::Str { d.with("enum_values", list(&self.allowed)) } else { d };
        d.with("min", self.min)
            .with("max", self.max)
            .with("can_update_at_runtime", self.runtime)
            .with("flags", list(&self.flags))
    }

    pub(super) fn typed(&self, text: &str) -> Dump {
        match self.kind {
            OptionKind::Int => text.parse::<i64>().map_or_else(|_| text.into(), Dump::from),
            OptionKind::UInt => text.parse::<u64>().map_or_else(|_| text.into(), Dump::from),
            OptionKind::Float => text.parse::<f64>().map_or_else(|_| text.into(), Dump::from),
            OptionKind::Bool => Dump::from(text == "true"),
            _ => text.into(),
        }
    }
}

/// Finds an option. Dashes and spaces in the name count as underscores.
pub fn find(name: &str) -> Option<&'static OptionDef> {
    match TABLE.get(name) {
        Some(def) => Some(def),
        None => TABLE.get(normal_name(name).as_str()),
    }
}

/// A name as it is in the table. Several spaces count as one.
pub fn normal_name(name: &str) -> String {
    name.split_whitespace().collect::<Vec<_>>().join("_").replace('-', "_")
}

/// Why a value was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error("unrecognized config option '{0}'")]
    Unknown(String),
    #[error("{name}: '{value}' is not {wanted}")]
    BadValue { name: String, value: String, wanted: String },
    #[error("{name}: '{value}' is not {wanted}")]
    OutOfRange { name: String, value: String, wanted: String },
}

impl SetError {
    /// Ceph's answer to a command.
    pub fn errno(&self) -> i32 {
        match self {
            Self::OutOfRange { .. } => crate::errno::ERANGE,
            _ => crate::errno::EINVAL,
        }
    }
}

impl OptionDef {
    /// Whether it is the debug level of one of Ceph's subsystems. Daemons accept all of them.
    pub fn is_debug_level(&self) -> bool {
        self.kind == OptionKind::Str && self.name.starts_with("debug_")
    }

    /// Checks a value and returns it in canonical form.
    ///
    /// # Errors
    /// [`SetError::BadValue`] with a description of valid values.
    pub fn check(&self, value: &str) -> Result<String, SetError> {
        let (name, given) = (self.name, value);
        let bad = |wanted: &str| SetError::BadValue { name: name.into(), value: given.into(), wanted: wanted.into() };
        if !self.allowed.is_empty() && !self.allowed.contains(&value) {
            return Err(bad(&format!("one of {}", self.allowed.join(", ").trim_start_matches(", "))));
        }
        let canonical = match self.kind {
            OptionKind::Str if self.is_debug_level() => value::debug_level(value).map_err(|out_of_range| {
                let (name, value) = (name.to_owned(), given.to_owned());
                if out_of_range {
                    return SetError::OutOfRange { name, value, wanted: "from 0 to 99".to_owned() };
                }
                bad("of the form N or N/M, where N and M are integers")
            })?,
            OptionKind::Str | OptionKind::Addr | OptionKind::AddrVec => value.to_owned(),
            OptionKind::Int => {
                let n = value::whole(value).and_then(|n| i64::try_from(n).ok());
                n.ok_or_else(|| bad("a whole number such as 10 or 10K"))?.to_string()
            }
            OptionKind::UInt => {
                let n = value::whole(value).and_then(|n| u64::try_from(n).ok());
                n.ok_or_else(|| bad("a whole number from 0, such as 10 or 10K"))?.to_string()
            }
            OptionKind::Size => value::size(value).ok_or_else(|| bad("a size such as 4096 or 10G"))?.to_string(),
            // Unlike Ceph, infinity and NaN are refused.
            OptionKind::Float => {
                let v = value.trim_start().parse::<f64>().ok().filter(|v| v.is_finite());
                v.map(float).ok_or_else(|| bad("a number"))?
            }
            OptionKind::Bool => value::boolean(value).ok_or_else(|| bad("true or false"))?.to_string(),
            OptionKind::Uuid => {
                value.parse::<crate::Uuid>().map_err(|_| bad("a UUID"))?;
                value.to_owned()
            }
            OptionKind::Secs => {
                value::timespan(value).ok_or_else(|| bad("a duration such as 90 or 1h 30m"))?.to_string()
            }
            OptionKind::Millisecs => value.parse::<u64>().map_err(|_| bad("a number of milliseconds"))?.to_string(),
        };
        let limit = |s: &str| s.parse::<f64>().ok();
        if let Ok(v) = canonical.parse::<f64>() {
            if let Some(min) = limit(self.min).filter(|min| v < *min) {
                return Err(bad(&format!("at least {min}")));
            }
            if let Some(max) = limit(self.max).filter(|max| v > *max && *max > 0.0) {
                return Err(bad(&format!("at most {max}")));
            }
        }
        Ok(canonical)
    }

    /// The default value.
    pub fn default_for(&self, daemon: bool) -> &'static str {
        if daemon && !self.daemon_default.is_empty() { self.daemon_default } else { self.default }
    }
}

/// A number with an optional binary suffix: `4096`, `4K`, `10G`, `1Ti`, `512B`, `4_K`.
pub fn parse_size(s: &str) -> Option<u64> {
    let s = s.replace('_', "");
    let digits = s.find(|c: char| !c.is_ascii_digit()).unwrap_or(s.len());
    let number: u64 = s[..digits].parse().ok()?;
    let shift = match s[digits..].trim().trim_end_matches(['B', 'b']).trim_end_matches('i') {
        "" => 0,
        "K" | "k" => 10,
        "M" | "m" => 20,
        "G" | "g" => 30,
        "T" | "t" => 40,
        "P" | "p" => 50,
        "E" | "e" => 60,
        _ => return None,
    };
    number.checked_mul(1 << shift)
}

//! The option values in effect for one daemon or client.

use std::fmt;
use std::time::Duration;

use sorted::SortedMap;

use super::{OptionDef, Readers, SetError, Vars, expand, find, value};

/// The source of a value. Later ones take precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The monitors' configuration database.
    Mon,
    /// `ceph.conf`.
    File,
    /// The command line.
    Cmdline,
    /// Set at run time (`ceph tell`, admin socket).
    Override,
}

impl Source {
    /// Its name in `config show`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Mon => "mon",
            Self::File => "file",
            Self::Cmdline => "cmdline",
            Self::Override => "override",
        }
    }
}

/// The options in effect for one daemon or client.
#[derive(Debug, Clone, Default)]
pub struct Config {
    daemon: bool,
    vars: Vars,
    set: SortedMap<&'static str, SortedMap<Source, String>>,
}

impl Config {
    pub fn daemon() -> Self {
        Self { daemon: true, ..Self::default() }
    }

    pub fn client() -> Self {
        Self::default()
    }

    /// Sets the variables such as `$name`.
    #[must_use]
    pub fn with_vars(self, vars: Vars) -> Self {
        Self { vars, ..self }
    }

    /// The same options for another daemon in this process.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        let vars = self.vars.clone().named(name);
        self.with_vars(vars)
    }

    /// Sets a value from one source.
    ///
    /// # Errors
    /// If there is no such option or the value is invalid. Nothing is changed then.
    pub fn set(&mut self, name: &str, value: &str, source: Source) -> Result<(), SetError> {
        let def = find(name).ok_or_else(|| SetError::Unknown(name.to_owned()))?;
        let value = def.check(value)?;
        self.set.entry(def.name).or_default().insert(source, value);
        Ok(())
    }

    pub fn unset(&mut self, name: &str, source: Source) {
        let Some(def) = find(name) else { return };
        if let Some(values) = self.set.get_mut(def.name) {
            values.remove(&source);
            if values.is_empty() {
                self.set.remove(def.name);
            }
        }
    }

    /// Replaces all values from `source`, and returns the errors of invalid names and values.
    pub fn replace<'a>(
        &mut self,
        source: Source,
        values: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Vec<SetError> {
        self.set.retain(|_, by_source| {
            by_source.remove(&source);
            !by_source.is_empty()
        });
        values.into_iter().filter_map(|(name, value)| self.set(name, value, source).err()).collect()
    }

    /// The value in effect with its variables replaced, which may be other options.
    pub fn expanded(&self, name: &str) -> Option<String> {
        self.expand(find(name)?.name, &mut Vec::new())
    }

    /// `within`: the options that are being expanded. A reference to one of them is left unchanged.
    fn expand(&self, name: &'static str, within: &mut Vec<&'static str>) -> Option<String> {
        let raw = self.get(name)?;
        let mut again = None;
        within.push(name);
        let text = expand(raw, &mut |var| {
            if let Some(value) = self.vars.get(var) {
                return Some(value.to_owned());
            }
            let def = find(var)?;
            if within.contains(&def.name) {
                again = Some(format!("${}", def.name));
                return None;
            }
            self.expand(def.name, within)
        });
        within.pop();
        Some(again.unwrap_or(text))
    }

    /// The value in effect as text, with its variables. `None` if there is no such option.
    pub fn get(&self, name: &str) -> Option<&str> {
        let def = find(name)?;
        Some(match self.set.get(def.name).and_then(|by_source| by_source.last_key_value()) {
            Some((_, value)) => value,
            None => def.default_for(self.daemon),
        })
    }

    /// Whether any source has given the option a value, even the default.
    pub fn is_set(&self, name: &str) -> bool {
        self.set.get(name).is_some_and(|by_source| !by_source.is_empty())
    }

    /// The options that differ from the defaults, with their values by source.
    pub fn changed(&self) -> impl Iterator<Item = (&'static str, &SortedMap<Source, String>)> {
        self.set.iter().map(|(name, by_source)| (*name, by_source))
    }

    /// A value for code that uses it.
    fn known(&self, name: &str) -> &str {
        let is_noted = |def: &OptionDef| matches!(def.readers(), Readers::Daemons | Readers::AtStart);
        // Otherwise `config set` would report that the option has no effect.
        debug_assert!(
            !self.daemon || find(name).is_none_or(is_noted),
            "option_notes.tsv has to say that '{name}' is read"
        );
        self.get(name).unwrap_or_else(|| panic!("the code asks for option '{name}', which is not in the table"))
    }

    /// # Panics
    /// These getters panic if the *code* asks for an option that does not exist or has another type.
    pub fn str(&self, name: &str) -> &str {
        self.known(name)
    }

    pub fn i64(&self, name: &str) -> i64 {
        self.whole(name).clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }

    /// Negative values of options of type `int` count as 0.
    pub fn u64(&self, name: &str) -> u64 {
        self.whole(name).clamp(0, u64::MAX.into()) as u64
    }

    fn whole(&self, name: &str) -> i128 {
        self.known(name).parse().unwrap_or_else(|_| panic!("option '{name}' is not a whole number"))
    }

    pub fn f64(&self, name: &str) -> f64 {
        self.known(name).parse().unwrap_or_else(|_| panic!("option '{name}' is not a number"))
    }

    pub fn bool(&self, name: &str) -> bool {
        value::boolean(self.known(name)).unwrap_or_else(|| panic!("option '{name}' is not true or false"))
    }

    /// An option in seconds, possibly with a fraction.
    pub fn secs(&self, name: &str) -> Duration {
        Duration::try_from_secs_f64(self.f64(name).max(0.0)).unwrap_or(Duration::MAX)
    }

    /// The two numbers of a debug level: for the log, and for the lines that are kept in memory.
    pub fn debug_level(&self, name: &str) -> (u8, u8) {
        let (log, keep) = self.known(name).split_once('/').unwrap_or_else(|| panic!("option '{name}' is no level"));
        let level = |text: &str| text.parse().unwrap_or_else(|_| panic!("option '{name}' is no level"));
        (level(log), level(keep))
    }
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, _) in self.changed() {
            writeln!(f, "{name} = {}", self.get(name).unwrap_or_default())?;
        }
        Ok(())
    }
}

//! A schedule: intervals, each perhaps with a start time.

use serde_json::{Value, json};
use types::UTime;

use crate::clock::Clock;
use crate::failure::{Failure, Result};
use crate::python;

const DAY: u32 = 24 * 60;

/// In minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interval(u32);

impl Interval {
    /// `90m`, `1h` or `2d`; without a unit in minutes.
    ///
    /// # Errors
    /// If the interval is invalid. This includes 0, which Ceph accepts, but then its schedules stop working.
    pub fn parse(text: &str) -> Result<Self> {
        let digits = text.trim_end_matches(['d', 'h', 'm']);
        let unit = match &text[digits.len()..] {
            "d" => Some(DAY),
            "h" => Some(60),
            "m" | "" => Some(1),
            _ => None,
        };
        let count = digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse::<u32>().ok()).flatten();
        let minutes = count.zip(unit).and_then(|(count, unit)| count.checked_mul(unit)).filter(|m| *m > 0);
        minutes.map(Self).ok_or_else(|| Failure::invalid(format!("Invalid interval ({text})")))
    }
}

impl std::fmt::Display for Interval {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            m if m % DAY == 0 => write!(f, "{}d", m / DAY),
            m if m % 60 == 0 => write!(f, "{}h", m / 60),
            m => write!(f, "{m}m"),
        }
    }
}

/// A time of day at which intervals start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    minutes: i32,
    /// The time zone's offset from UTC in minutes; `None` for local time.
    zone: Option<i32>,
}

impl Start {
    /// `14:00`, `14:00:00+02:00`, or the same after a date, which is ignored; also `2pm` and `2:30 PM`.
    ///
    /// # Errors
    /// If the time is invalid.
    pub fn parse(text: &str) -> Result<Self> {
        let bad = |why: &str| Failure::invalid(format!("Invalid start time {text}: {why}: {text}"));
        let unknown = || bad("Unknown string format");
        if let Some(minutes) = twelve_hour_time(text) {
            return Ok(Self { minutes, zone: None });
        }
        let (before_minutes, _) = text.split_once(':').ok_or_else(unknown)?;
        let time = text[before_minutes.rfind(['T', ' ']).map_or(0, |end_of_date| end_of_date + 1)..].trim();
        let (time, zone) = time.split_at(time.find(['+', '-', 'Z', 'U', 'G']).unwrap_or(time.len()));
        let (hour, minute) = hour_and_minute(time.trim()).ok_or_else(unknown)?;
        let zone = match zone {
            "" => None,
            "Z" | "UTC" | "GMT" => Some(0),
            zone => {
                let (hour, minute) = zone.strip_prefix(['+', '-']).and_then(offset).ok_or_else(unknown)?;
                Some(if zone.starts_with('-') { -(hour * 60 + minute) } else { hour * 60 + minute })
            }
        };
        match (hour, minute) {
            (24.., _) => Err(bad("hour must be in 0..23")),
            (_, 60..) => Err(bad("minute must be in 0..59")),
            _ => Ok(Self { minutes: hour * 60 + minute, zone }),
        }
    }

    /// Local minutes since midnight.
    fn local(self, clock: Clock) -> u32 {
        let shift = self.zone.map_or(0, |zone| clock.utc_offset / 60 - zone);
        (self.minutes + shift).rem_euclid(DAY.cast_signed()).cast_unsigned()
    }
}

/// The minutes since midnight of `2pm` or `2:30 AM`.
fn twelve_hour_time(text: &str) -> Option<i32> {
    let text = text.trim().to_ascii_lowercase();
    let (time, since) = text.strip_suffix("am").zip(Some(0)).or(text.strip_suffix("pm").zip(Some(12)))?;
    let time = time.trim_end();
    let (hour, minute) = hour_and_minute(time).or_else(|| hour_and_minute(&format!("{time}:00")))?;
    (hour <= 12 && minute < 60).then_some((since + hour % 12) * 60 + minute)
}

/// `14:30`, with or without seconds.
fn hour_and_minute(text: &str) -> Option<(i32, i32)> {
    let number = |text: &str| {
        let is_short = (1..=2).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
        if is_short { text.parse().ok() } else { None }
    };
    let mut parts = text.split('.').next()?.split(':');
    let (hour, minute) = (number(parts.next()?)?, number(parts.next()?)?);
    let seconds = parts.next().map_or(Some(0), number)?;
    (seconds < 60 && parts.next().is_none()).then_some((hour, minute))
}

/// Of a time zone: `02:30`, `0230` or `02`.
fn offset(text: &str) -> Option<(i32, i32)> {
    match text.len() {
        _ if text.contains(':') => hour_and_minute(text),
        4 => hour_and_minute(&format!("{}:{}", text.get(..2)?, text.get(2..)?)),
        _ => hour_and_minute(&format!("{text}:00")),
    }
}

impl std::fmt::Display for Start {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:02}:{:02}:00", self.minutes / 60, self.minutes % 60)?;
        let Some(zone) = self.zone else { return Ok(()) };
        let sign = if zone < 0 { '-' } else { '+' };
        write!(f, "{sign}{:02}:{:02}", zone.abs() / 60, zone.abs() % 60)
    }
}

/// In the order in which they were added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule(Vec<(Interval, Option<Start>)>);

impl Schedule {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, interval: Interval, start: Option<Start>) {
        self.remove(interval, start);
        self.0.push((interval, start));
    }

    pub fn remove(&mut self, interval: Interval, start: Option<Start>) {
        self.0.retain(|item| *item != (interval, start));
    }

    /// The first time after `now`.
    pub fn next(&self, clock: Clock, now: UTime) -> Option<UTime> {
        let minutes = clock.minutes(now);
        let next = |(interval, start): &(Interval, Option<Start>)| {
            let start = u64::from(start.map_or(0, |start| start.local(clock)));
            let period = u64::from(interval.0);
            start + (minutes.saturating_sub(start) / period + 1) * period
        };
        self.0.iter().map(next).min().map(|minutes| clock.time_of_minutes(minutes))
    }

    pub fn to_json(&self) -> Value {
        let item = |(interval, start): &(Interval, Option<Start>)| json!({"interval": interval.to_string(), "start_time": start.map(|start| start.to_string())});
        self.0.iter().map(item).collect()
    }

    /// The text that is stored in the cluster.
    pub fn to_text(&self) -> String {
        python::pretty(&self.to_json())
    }

    /// Reads a stored text; `None` if that is not possible. Invalid intervals are ignored, because Ceph may have stored
    /// 0.
    pub fn parse(text: &str) -> Option<Self> {
        let items: Vec<Value> = serde_json::from_str(text).ok()?;
        let item = |item: &Value| {
            let start = item["start_time"].as_str().map(Start::parse).transpose().ok()?;
            Some((Interval::parse(item["interval"].as_str()?).ok()?, start))
        };
        Some(Self(items.iter().filter_map(item).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UTC: Clock = Clock { utc_offset: 0 };

    fn schedule(items: &[(&str, &str)]) -> Schedule {
        let mut schedule = Schedule::default();
        for (interval, start) in items {
            let start = Some(*start).filter(|s| !s.is_empty()).map(|s| Start::parse(s).expect("a time"));
            schedule.add(Interval::parse(interval).expect("an interval"), start);
        }
        schedule
    }

    #[test]
    fn intervals_and_times_are_formatted_like_in_ceph() {
        let shown = ["90m", "120", "24h", "7"].map(|text| Interval::parse(text).unwrap().to_string());
        assert_eq!(shown, ["90m", "2h", "1d", "7m"]);
        for bad in ["x", "1w", "", "0m", "-1", "5hm", "99999999999", "4000000d"] {
            assert_eq!(Interval::parse(bad).unwrap_err().text, format!("Invalid interval ({bad})"));
        }
        let shown = ["14:00", "14:00:30+02:00", "2020-01-01T10:30", "9:05-0330", "1:02Z"];
        let shown = shown.map(|text| Start::parse(text).map(|start| start.to_string()).unwrap_or_default());
        assert_eq!(shown, ["14:00:00", "14:00:00+02:00", "10:30:00", "09:05:00-03:30", "01:02:00+00:00"]);
        let zones = ["14:00+02", "14:00:00 +02:00", "14:00 UTC", "Jan 1 2020 14:00 -0500", "14:00+2h"];
        let zones = zones.map(|text| Start::parse(text).ok().and_then(|start| start.zone));
        assert_eq!(zones, [Some(120), Some(120), Some(0), Some(-300), None]);
        let halves = ["2pm", "2:30 PM", "12am", "12:05pm", "13pm", "pm"];
        let halves = halves.map(|text| Start::parse(text).map(|start| start.to_string()).unwrap_or_default());
        assert_eq!(halves, ["14:00:00", "14:30:00", "00:00:00", "12:05:00", "", ""]);
        assert_eq!(Start::parse("noon").unwrap_err().text, "Invalid start time noon: Unknown string format: noon");
        assert_eq!(Start::parse("25:00").unwrap_err().text, "Invalid start time 25:00: hour must be in 0..23: 25:00");
    }

    /// Recorded with Ceph 16.2.15.
    #[test]
    fn a_schedule_is_stored_like_in_ceph() {
        let stored = "[\n    {\n        \"interval\": \"1h\",\n        \"start_time\": null\n    },\n    {\n        \"interval\": \"1d\",\n        \"start_time\": \"14:00:00\"\n    }\n]";
        let schedule = schedule(&[("1h", ""), ("1d", "14:00")]);
        assert_eq!(schedule.to_text(), stored);
        assert_eq!(Schedule::parse(stored), Some(schedule));
        assert_eq!(Schedule::parse("{"), None);
    }

    #[test]
    fn the_next_time_is_the_earliest_of_all_intervals() {
        let now = UTime::parse("2026-12-21T08:24:26.5Z").expect("a time");
        let next = |items: &[(&str, &str)], utc_offset| {
            let clock = Clock { utc_offset };
            clock.to_the_second(schedule(items).next(clock, now).expect("some time"))
        };
        assert_eq!(next(&[("1h", "")], 0), "2026-12-21 09:00:00");
        assert_eq!(next(&[("1h", ""), ("10m", "")], 0), "2026-12-21 08:30:00");
        assert_eq!(next(&[("1d", "14:00")], 0), "2026-12-21 14:00:00");
        assert_eq!(next(&[("1d", "08:00")], 0), "2026-12-22 08:00:00");
        // The local time is 10:24 then.
        assert_eq!(next(&[("1d", "10:30")], 7200), "2026-12-21 10:30:00");
        assert_eq!(next(&[("1d", "10:30Z")], 7200), "2026-12-21 12:30:00");
        assert_eq!(Schedule::default().next(UTC, now), None);
    }
}

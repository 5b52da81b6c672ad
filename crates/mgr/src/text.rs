//! Formats numbers, and reads the IDs of OSDs, like Ceph.

use types::OsdId;
use types::errno::{EINVAL, ERANGE};
pub use types::units::{bytes, count};

/// Bytes in `width` characters, like Ceph's manager modules: ` 1024k`, `4034 ` (Ceph: `mgr_util.format_units`).
pub fn units(n: u64, width: usize) -> String {
    units_of(n, width, 1_024)
}

/// Like [`units`], with another factor between units.
pub fn units_of(n: u64, width: usize, step: u64) -> String {
    let (mut unit, mut scale) = (0, 1_u64);
    while (n / scale).to_string().len() > width - 1 && unit < 7 {
        unit += 1;
        scale = scale.saturating_mul(step);
    }
    let letter = [' ', 'k', 'M', 'G', 'T', 'P', 'E', 'Z'][unit];
    if unit == 0 {
        return format!("{n:>0$}{letter}", width - 1);
    }
    let number: String = format!("{:.6}", n as f64 / scale as f64).chars().take(width - 1).collect();
    match number.strip_suffix('.') {
        Some(whole) => format!(" {whole}{letter}"),
        None => format!("{number}{letter}"),
    }
}

/// A table like those of Python's PrettyTable, which Ceph's manager modules use: with two spaces after the last column,
/// too, and without a newline at the end.
pub fn padded_table(table: &types::table::Table) -> String {
    let lines: Vec<String> = table.render().lines().map(|line| format!("{line}  ")).collect();
    lines.join("\n")
}

/// A percentage with three decimals, such as `33.333`.
pub fn percent(part: u64, whole: u64) -> String {
    let ratio = if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 };
    format!("{ratio:.3}")
}

/// A duration: `42s`, `2m`, `3h`, `5d` (Ceph: `timespan_str`).
pub fn age(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs}s"),
        120..7_200 => format!("{}m", secs / 60),
        7_200..172_800 => format!("{}h", secs / 3_600),
        172_800..1_209_600 => format!("{}d", secs / 86_400),
        1_209_600..7_257_600 => format!("{}w", secs / 604_800),
        7_257_600..63_072_000 => format!("{}M", secs / 2_592_000),
        _ => format!("{}y", secs / 31_536_000),
    }
}

/// One OSD of a list of IDs, or why it is invalid, in the words that precede those of the command, and with its number
/// (Ceph: `parse_osd_id`).
pub fn listed_osd(text: &str) -> Result<OsdId, (String, i32)> {
    let number = text.strip_prefix("osd.").unwrap_or(text);
    if number.starts_with(['-', '+']) {
        return Err((format!("expected numerical value, got: {number}"), -EINVAL));
    }
    match number.parse::<u64>() {
        Ok(id) if id > 0xffff => Err((format!("osd id {id} is too large"), -ERANGE)),
        Ok(id) => Ok(id as OsdId),
        Err(_) => Err((format!("Expected option value to be integer, got '{number}'"), -1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_like_in_ceph() {
        let of = |n, s| assert_eq!(bytes(n), s);
        of(0, "0 B");
        of(8192, "8 KiB");
        of(1_048_758, "1.0 MiB");
        of(916_738_048, "874 MiB");
        of(18_410_614_784, "17 GiB");
        of(5_814_745_600, "5.4 GiB");
        of(4_034, "3.9 KiB");
        assert_eq!(count(1_823), "1.82k");
        assert_eq!(count(38), "38");
        assert_eq!(percent(1823, 5469), "33.333");
    }

    #[test]
    fn an_osd_of_a_list_is_a_number_of_16_bits() {
        assert_eq!(["0", "osd.7", "65535"].map(listed_osd), [Ok(0), Ok(7), Ok(65_535)]);
        for (id, code) in [("65536", -ERANGE), ("-5", -EINVAL), ("+3", -EINVAL), ("osd.x", -1), ("", -1), ("1.5", -1)] {
            assert_eq!(listed_osd(id).unwrap_err().1, code, "{id}");
        }
    }
}

//! Formats numbers with units, like Ceph.

/// Bytes with a binary unit: `0 B`, `8 KiB`, `1.0 MiB`, `17 GiB` (Ceph: `byte_u_t`).
pub fn bytes(n: u64) -> String {
    scaled(n, 1024, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"])
}

/// A count with a decimal unit: `38`, `1.82k` (Ceph: `si_u_t`).
pub fn count(n: u64) -> String {
    scaled(n, 1000, &["", "k", "M", "G", "T", "P", "E"])
}

fn scaled(n: u64, step: u64, units: &[&str]) -> String {
    let mut unit = 0;
    let mut whole = n;
    let mut scale = 1u64;
    while whole >= step && unit + 1 < units.len() {
        whole /= step;
        scale = scale.saturating_mul(step);
        unit += 1;
    }
    if unit == 0 || n.is_multiple_of(scale) {
        return format!("{whole}{}", units[unit]);
    }
    // As many decimals as fit into seven characters.
    let value = n as f64 / scale as f64;
    (0..=2)
        .rev()
        .map(|decimals| format!("{value:.decimals$}{}", units[unit]))
        .find(|text| text.len() <= 7)
        .unwrap_or_else(|| format!("{value:.0}{}", units[unit]))
}

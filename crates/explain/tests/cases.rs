//! Cases in text: `testdata/*.txt`. A file is one moment of a cluster: `#` and a sentence, the answers to what
//! [`explain::gather()`] asks as they were recorded (`spirula explain --save`), then for each target `explain WORD` and
//! what is said of it. `EXPLAIN_REWRITE=1` writes the explanations into the files.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

use std::fmt::Write;

use explain::{Answers, Facts, explain};

/// The answers, and the words that are explained.
fn parts(text: &str) -> (&str, Vec<Option<&str>>) {
    let at = text.find("\nexplain").map_or(text.len(), |at| at + 1);
    let words = text[at..].lines().filter(|l| *l == "explain" || l.starts_with("explain "));
    (&text[..at], words.map(|l| l.strip_prefix("explain ")).collect())
}

fn played(text: &str) -> String {
    let (answers, words) = parts(text);
    let facts = Facts::decode(&Answers::parse(answers).unwrap_or_else(|e| panic!("no answer: {e}")));
    let mut out = answers.to_owned();
    for word in words {
        let said = explain(&facts, word).map_or_else(|unknown| format!("unknown: {unknown}\n"), |r| r.to_text());
        let _ = write!(out, "explain{}\n----\n{said}", word.map(|w| format!(" {w}")).unwrap_or_default());
    }
    out
}

#[test]
fn what_is_said_of_recorded_clusters_is_what_is_true_of_them() {
    let dir = format!("{}/testdata", env!("CARGO_MANIFEST_DIR"));
    let mut files: Vec<_> = std::fs::read_dir(dir).expect("cases").flatten().map(|e| e.path()).collect();
    files.sort();
    let mut wrong = Vec::new();
    for path in &files {
        let text = std::fs::read_to_string(path).expect("a case is readable");
        assert!(text.starts_with("# "), "{} has no sentence", path.display());
        let got = played(&text);
        if std::env::var_os("EXPLAIN_REWRITE").is_some() {
            std::fs::write(path, &got).expect("a case is writable");
        } else if let Some((want, got)) = text.lines().zip(got.lines()).find(|(a, b)| a != b) {
            wrong.push(format!("{}:\n  want {want}\n  got  {got}", path.display()));
        } else if text != got {
            wrong.push(format!("{}: one is longer", path.display()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_disk_that_is_only_full_need_not_be_replaced() {
    let recorded = include_str!("../testdata/store-failed.txt");
    let text = played(&recorded.replace("Input/output error (os error 5)", "No space left on device (os error 28)"));
    let said = &text[parts(&text).0.len()..];
    assert!(said.contains("after you have made room") && !said.contains("replaced its disk"), "{said}");
}

/// What is said of the OSD whose store has failed if its log ends with this line.
fn said_with_last_error(recorded: &str, line: &str) -> String {
    let text = played(&recorded.replace("place: {", &format!(r#"place: {{"last_errors":{{"osd.1":"{line}"}},"#)));
    text[parts(&text).0.len()..].split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_start_that_has_failed_is_not_simply_recommended_again() {
    let recorded = include_str!("../testdata/store-failed.txt").replace("the store failed, no more", "something else");
    let said = said_with_last_error(&recorded, "2026-12-23T06:43:38.1Z /dev/sdb is read-only");
    assert!(said.contains("its log ends with an error: /dev/sdb is read-only"), "{said}");
    assert!(said.contains("after you have dealt with"), "{said}");
}

#[test]
fn an_error_in_a_log_is_left_out_if_it_is_old_or_known() {
    let known = "/srv/cluster/osd.1/store: the log cannot be written: Input/output error (os error 5)";
    for line in ["2026-12-20T06:43:38.1Z long ago", &format!("2026-12-23T06:43:33.1Z the store did not close: {known}")]
    {
        let said = said_with_last_error(include_str!("../testdata/store-failed.txt"), line);
        assert!(!said.contains("its log ends"), "{said}");
    }
}

#[test]
fn an_osd_that_is_out_need_not_be_marked_out() {
    for (recorded, instead) in [
        (include_str!("../testdata/too-many-repairs.txt"), "ceph osd safe-to-destroy 0"),
        (include_str!("../testdata/flapping.txt"), "is flapping"),
        (include_str!("../testdata/slow-disk.txt"), "spirula stop osd."),
        (include_str!("../testdata/slow-replica.txt"), "spirula stop osd."),
        (include_str!("../testdata/spillover.txt"), "compact"),
    ] {
        assert!(recorded.contains("$ ceph osd out"));
        let text = played(&recorded.replace(r#""in":1,"weight":1,"#, r#""in":0,"weight":0,"#));
        let said = &text[parts(&text).0.len()..];
        assert!(said.contains(instead) && !said.contains("$ ceph osd out"), "{said}");
    }
}

//! The trace of a run: a hash, which is the same for every run of a seed, and optionally text.

use std::collections::VecDeque;
use std::time::Duration;

use node::Input;

/// Records the events of a run.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    /// Record text as well, but only the last `limit` lines.
    pub keep_text: bool,
    pub limit: usize,
    text: VecDeque<String>,
    /// Nodes may log errors that contain this text. Any other error fails the run.
    pub allowed_error: Option<&'static str>,
}

impl Trace {
    /// Records the last `limit` lines; no text if that is 0.
    pub fn keeping(limit: usize) -> Self {
        Self { keep_text: limit > 0, limit, ..Self::default() }
    }

    /// Two runs have the same hash if, and almost certainly only if, the same events happened in the same order.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.iter().map(String::as_str)
    }

    fn mix(&mut self, word: u64) {
        self.hash = (self.hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    fn mix_bytes(&mut self, bytes: &[u8]) {
        self.mix(twox_hash::XxHash3_64::oneshot(bytes));
    }

    fn keep(&mut self, line: String) {
        if self.text.len() >= self.limit {
            self.text.pop_front();
        }
        self.text.push_back(line);
    }

    pub fn line(&mut self, now: Duration, who: &str, what: &str) {
        self.mix(now.as_nanos() as u64);
        self.mix_bytes(who.as_bytes());
        self.mix_bytes(what.as_bytes());
        if self.keep_text {
            self.keep(format!("{:>12.6} {who}: {what}", now.as_secs_f64()));
        }
    }

    /// Data that a host has read. The message in it follows as an input.
    pub(crate) fn bytes(&mut self, now: Duration, pipe: usize, bytes: &[u8]) {
        self.mix(now.as_nanos() as u64);
        self.mix(pipe as u64);
        self.mix_bytes(bytes);
    }

    pub(crate) fn input(&mut self, now: Duration, who: &str, input: &Input) {
        if !self.keep_text {
            return self.mix(now.as_nanos() as u64);
        }
        let text = match input {
            Input::Message { conn, msg, .. } => {
                let mut text = format!("{msg:?}");
                if let Some((at, _)) = text.char_indices().nth(1_500) {
                    text.truncate(at);
                    text += "…";
                }
                format!("{conn:?} {} {text}", msg.body.name())
            }
            Input::Committed(token) => format!("committed {}", token.0),
            Input::ReadDone { token, result } => format!("read {} {}", token.0, result.is_ok()),
            Input::Wake | Input::Continue => return self.mix(now.as_nanos() as u64),
            other => format!("{other:?}"),
        };
        self.mix(now.as_nanos() as u64);
        self.keep(format!("{:>12.6} {who}: {text}", now.as_secs_f64()));
    }

    /// A reply to an admin command.
    pub(crate) fn admin(&mut self, body: &str) {
        self.mix_bytes(body.as_bytes());
    }
}

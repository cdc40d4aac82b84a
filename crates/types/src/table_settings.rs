//! A table's settings for compaction, compression and siblings past the cap. Nodes agree on them through the schema.
//! Storage obeys them; the coordinator obeys the one for siblings.

use crate::{Horizon, Timestamp};
use serde::{Deserialize, Serialize, de::IntoDeserializer};
use std::{fmt, ops::RangeInclusive, str::FromStr, time::Duration};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub struct TableSettings {
    pub scaling: Scaling,
    pub window: Window,
    pub compression: TableCompression,
    pub lww_collapse: LwwCollapse,
    /// Time of the latest truncate. Storage may drop everything that is dated no later.
    pub truncated: Option<Timestamp>,
    /// The purge horizon, which is sealed and past the grace. Storage may drop the tombstones below it.
    pub sealed: Option<Horizon>,
}

/// Whether merges favour writes or reads, as in Cassandra's UnifiedCompactionStrategy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Scaling {
    /// `T2` to `T32`: this many overlapping tables of a level are merged into one of the next.
    Tiered(u32),
    /// `L2` to `L32`: two overlapping tables of a level are merged at once. The number is the fanout.
    Levelled(u32),
}

/// The length of the spans of time whose data is kept in separate files. By default a file holds any times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub struct Window {
    /// 0: there is no window.
    seconds: u32,
}

/// The compression of SSTable blocks, in the configuration and as a table's option.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    Lz4,
    /// Smaller files, at more CPU for reads and merges.
    Zstd,
    None,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub enum TableCompression {
    /// As `storage.compression` of each node says.
    #[default]
    Configured,
    Fixed(Compression),
}

/// Fate of a put that would add a sibling past the cap of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub enum LwwCollapse {
    /// The put is refused.
    #[default]
    Off,
    /// The put replaces all siblings, although its client has not seen them.
    On,
}

/// The text is not a valid scaling.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("scaling is T2 to T32 (cheap writes) or L2 to L32 (cheap reads)")]
pub struct ScalingError;

/// The text is not a valid window.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("window is a span of time from 1m to 3650d in whole seconds, such as 1h or 7d, or none")]
pub struct WindowError;

/// The text is no way to compress a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "compression is a value that storage.compression takes, such as lz4, zstd or none, or default: what that key says"
)]
pub struct CompressionError;

/// The text is neither on nor off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("lww_collapse is on (a put past the sibling cap replaces all siblings) or off (it is refused)")]
pub struct LwwCollapseError;

impl Scaling {
    const RANGE: RangeInclusive<u32> = 2..=32;

    /// The ratio of a level's density to that of the level below.
    pub fn fanout(self) -> u32 {
        match self {
            Scaling::Tiered(fanout) | Scaling::Levelled(fanout) => fanout,
        }
    }

    /// Number of overlapping tables in a level that triggers a merge.
    pub fn threshold(self) -> usize {
        match self {
            Scaling::Tiered(fanout) => usize::try_from(fanout).unwrap_or(usize::MAX),
            Scaling::Levelled(_) => 2,
        }
    }
}

impl Default for Scaling {
    fn default() -> Self {
        Scaling::Tiered(4)
    }
}

impl Window {
    pub const NONE: Window = Window { seconds: 0 };
    /// A shorter window makes as many files as there are flushes.
    const SECONDS: RangeInclusive<u32> = 60..=3_650 * 86_400;

    /// Number of the window that holds a time. Without a window there is one for all times.
    pub fn number_of(self, time: Timestamp) -> i64 {
        match i64::from(self.seconds) {
            0 => 0,
            seconds => time.micros().div_euclid(seconds * 1_000_000),
        }
    }
}

impl FromStr for Scaling {
    type Err = ScalingError;

    fn from_str(text: &str) -> Result<Self, ScalingError> {
        let number =
            |text: &str| text.parse().ok().filter(|fanout| Scaling::RANGE.contains(fanout)).ok_or(ScalingError);
        match text.split_at_checked(1).ok_or(ScalingError)? {
            ("T", fanout) => Ok(Scaling::Tiered(number(fanout)?)),
            ("L", fanout) => Ok(Scaling::Levelled(number(fanout)?)),
            _ => Err(ScalingError),
        }
    }
}

impl fmt::Display for Scaling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scaling::Tiered(fanout) => write!(f, "T{fanout}"),
            Scaling::Levelled(fanout) => write!(f, "L{fanout}"),
        }
    }
}

impl FromStr for Window {
    type Err = WindowError;

    fn from_str(text: &str) -> Result<Self, WindowError> {
        if text == "none" {
            return Ok(Window::NONE);
        }
        let span: Duration = humantime::parse_duration(text).map_err(|_| WindowError)?;
        let seconds = u32::try_from(span.as_secs()).map_err(|_| WindowError)?;
        if span.subsec_nanos() != 0 || !Window::SECONDS.contains(&seconds) {
            return Err(WindowError);
        }
        Ok(Window { seconds })
    }
}

impl fmt::Display for Window {
    /// In the largest unit that leaves no remainder.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.seconds;
        match seconds {
            0 => f.write_str("none"),
            _ if seconds.is_multiple_of(86_400) => write!(f, "{}d", seconds / 86_400),
            _ if seconds.is_multiple_of(3_600) => write!(f, "{}h", seconds / 3_600),
            _ if seconds.is_multiple_of(60) => write!(f, "{}m", seconds / 60),
            _ => write!(f, "{seconds}s"),
        }
    }
}

impl FromStr for TableCompression {
    type Err = CompressionError;

    fn from_str(text: &str) -> Result<Self, CompressionError> {
        if text == "default" {
            return Ok(TableCompression::Configured);
        }
        let named: Result<Compression, serde::de::value::Error> = Compression::deserialize(text.into_deserializer());
        named.map(TableCompression::Fixed).map_err(|_| CompressionError)
    }
}

impl fmt::Display for TableCompression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TableCompression::Configured => f.write_str("default"),
            TableCompression::Fixed(compression) => compression.serialize(f),
        }
    }
}

impl FromStr for LwwCollapse {
    type Err = LwwCollapseError;

    fn from_str(text: &str) -> Result<Self, LwwCollapseError> {
        match text {
            "on" => Ok(LwwCollapse::On),
            "off" => Ok(LwwCollapse::Off),
            _ => Err(LwwCollapseError),
        }
    }
}

impl fmt::Display for LwwCollapse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LwwCollapse::On => "on",
            LwwCollapse::Off => "off",
        })
    }
}

impl TableSettings {
    /// Every setting with its value, in the words that users give.
    pub fn words(&self) -> [(&'static str, String); 4] {
        let TableSettings { scaling, window, compression, lww_collapse, truncated: _, sealed: _ } = self;
        [
            ("scaling", scaling.to_string()),
            ("window", window.to_string()),
            ("compression", compression.to_string()),
            ("lww_collapse", lww_collapse.to_string()),
        ]
    }
}

impl fmt::Display for TableSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TableSettings { scaling, window, compression, lww_collapse, truncated: _, sealed: _ } = self;
        write!(f, "scaling={scaling} window={window} compression={compression} lww_collapse={lww_collapse}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every word that is shown is accepted again and means the same.
    fn reads_back<T: FromStr<Err: fmt::Debug> + fmt::Display>(words: &[(&str, &str)]) {
        for (given, shown) in words {
            assert_eq!(given.parse::<T>().unwrap().to_string(), *shown);
            assert_eq!(shown.parse::<T>().unwrap().to_string(), *shown);
        }
    }

    #[test]
    fn settings_read_back_and_others_are_refused() {
        reads_back::<Scaling>(&[("T2", "T2"), ("T4", "T4"), ("L10", "L10"), ("L32", "L32")]);
        for text in ["", "T", "T1", "T33", "X4", "L-2", "t4", "ü4"] {
            assert_eq!(text.parse::<Scaling>(), Err(ScalingError), "{text}");
        }
        reads_back::<Window>(&[("none", "none"), ("1h", "1h"), ("24h", "1d"), ("1h 30m", "90m"), ("61s", "61s")]);
        for text in ["", "0s", "59s", "3651d", "1", "-1h", "1h 1ms", "99999999999999d", "None"] {
            assert_eq!(text.parse::<Window>(), Err(WindowError), "{text}");
        }
        reads_back::<TableCompression>(&[("lz4", "lz4"), ("zstd", "zstd"), ("none", "none"), ("default", "default")]);
        for text in ["", "LZ4", "zip"] {
            assert_eq!(text.parse::<TableCompression>(), Err(CompressionError), "{text}");
        }
        reads_back::<LwwCollapse>(&[("on", "on"), ("off", "off")]);
        for text in ["", "true", "On"] {
            assert_eq!(text.parse::<LwwCollapse>(), Err(LwwCollapseError), "{text}");
        }
        let defaults = "scaling=T4 window=none compression=default lww_collapse=off";
        assert_eq!(TableSettings::default().to_string(), defaults);
    }

    #[test]
    fn a_window_is_a_fixed_span_of_time_also_before_1970() {
        let number = |window: &str, seconds: i64| {
            let time = Timestamp::from_micros(seconds * 1_000_000).unwrap();
            window.parse::<Window>().unwrap().number_of(time)
        };
        assert_eq!([-1, 0, 3_599, 3_600].map(|seconds| number("1h", seconds)), [-1, 0, 0, 1]);
        assert_eq!(number("none", 1 << 40), 0);
    }
}

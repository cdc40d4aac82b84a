//! The file of `autoscale.size_file`, through which the number of nodes changes without a restart.

use crate::limits::SIZE_FILE_BYTES_MAX;
use kula_placement::limits::MEMBERS_MAX;
use rustix::fs::OFlags;
use std::{fs::File, io::Read, os::unix::fs::OpenOptionsExt};

/// The fewest and the most nodes, written `5` or `3-9`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub min_nodes: u32,
    pub max_nodes: u32,
}

impl Size {
    /// The error is a sentence for the operator.
    #[allow(clippy::disallowed_methods, reason = "the operator's file, not this node's data")]
    pub fn read(path: &str) -> Result<Size, String> {
        let mut text = String::new();
        // A named pipe would block the thread of all added actors without NONBLOCK.
        let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path);
        file.and_then(|file| file.take(SIZE_FILE_BYTES_MAX + 1).read_to_string(&mut text))
            .map_err(|error| format!("autoscale.size_file {path} cannot be read: {error}"))?;
        Size::parse(&text).ok_or_else(|| {
            format!("autoscale.size_file {path} must hold 1 to {MEMBERS_MAX} nodes, as 5 or 3-9, not {text:?}")
        })
    }

    fn parse(text: &str) -> Option<Size> {
        let (min, max) = text.split_once('-').unwrap_or((text, text));
        let (min_nodes, max_nodes) = (min.trim().parse().ok()?, max.trim().parse().ok()?);
        let is_possible = 1 <= min_nodes && min_nodes <= max_nodes && max_nodes as usize <= MEMBERS_MAX;
        (is_possible && text.len() as u64 <= SIZE_FILE_BYTES_MAX).then_some(Size { min_nodes, max_nodes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_number_or_a_range_and_nothing_is_guessed() {
        for (text, min_nodes, max_nodes) in [("5", 5, 5), ("3-9\n", 3, 9), (" 1 - 256\r\n", 1, 256)] {
            assert_eq!(Size::parse(text), Some(Size { min_nodes, max_nodes }));
        }
        for text in ["", "0", "9-3", "257", "3-", "-3", "3.0", "3 9", "3-4-5", &format!("3{}0", " ".repeat(64))] {
            assert_eq!(Size::parse(text), None, "{text:?}");
        }
        assert!(Size::read("/dev/zero").unwrap_err().contains("must hold"));
        assert!(Size::read("/nowhere").unwrap_err().contains("cannot be read"));
    }
}

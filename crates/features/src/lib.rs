//! No code: the manifest selects the features of third-party crates that the whole workspace selects (see the README).

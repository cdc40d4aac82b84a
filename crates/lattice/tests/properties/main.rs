//! The ten properties of `docs/mechanism/cell.md`, each for the real code, and the exhaustive and random models
//! that the page was checked with.

#[cfg(test)]
mod blind_writes;
#[cfg(test)]
mod causal;
#[cfg(test)]
mod cell_model;
#[cfg(test)]
mod chained_dots;
#[cfg(test)]
mod codec;
#[cfg(test)]
mod confluence;
#[cfg(test)]
mod context;
#[cfg(test)]
mod copies;
#[cfg(test)]
mod delta;
#[cfg(test)]
mod digest;
#[cfg(test)]
mod encoded;
#[cfg(test)]
mod extent;
mod fuzz;
#[cfg(test)]
mod laws;
#[cfg(test)]
mod parts;
#[cfg(test)]
mod seal;
#[cfg(test)]
mod serial;
#[cfg(test)]
mod ties;

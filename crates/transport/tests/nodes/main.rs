//! Real nodes over loopback, tested through the interface that other crates use.

#[cfg(test)]
mod asking;
#[cfg(test)]
mod house;
#[cfg(test)]
mod refusing;
#[cfg(test)]
mod side_links;
#[cfg(test)]
mod stepped;

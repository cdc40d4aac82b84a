//! Mutants that only the unit tests of their own crate can plant. Other builds have no code for them.

/// Declares an enum of mutants and `planted`, and for tests `ALL` and `plant`.
#[doc(hidden)]
#[macro_export]
macro_rules! test_mutants {
    ($list:ident { $($(#[$what:meta])* $one:ident,)+ }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $list {
            $($(#[$what])* $one,)+
        }

        #[cfg(test)]
        pub const ALL: &[$list] = &[$($list::$one),+];

        #[cfg(test)]
        thread_local! {
            static PLANTED: std::cell::RefCell<Vec<$list>> = const { std::cell::RefCell::new(Vec::new()) };
        }

        /// Replaces the mutants of this thread.
        #[cfg(test)]
        pub fn plant(mutants: &[$list]) {
            PLANTED.set(mutants.to_vec());
        }

        #[cfg(test)]
        pub fn planted(mutant: $list) -> bool {
            PLANTED.with_borrow(|planted| planted.contains(&mutant))
        }

        #[cfg(not(test))]
        pub const fn planted(_: $list) -> bool {
            false
        }
    };
}

//! Mistakes that the tests of this module plant, to see that they find each.

kula_fault::test_mutants! {
    Mutant {
        /// A source offers its SSTables without flushing its memtables.
        MemtableNotOffered,
        /// A source that has flushed for a transfer does not flush again after it has healed a range.
        HealedRowsNotOffered,
        /// A further source's sealed values are kept, although its SSTables with their tombstones are left out.
        SealedValuesOfAllSources,
        /// The SSTables of a piece are adopted by one edit each.
        AdoptedOneByOne,
        /// A piece is adopted although its source knows a later seal.
        SourcesSealIgnored,
        /// A purged tombstone from the future is dropped from one run, while its values lie in another.
        FutureTombstoneDroppedAlone,
        /// An SSTable that may have such a tombstone is copied whole.
        FutureTombstoneCopied,
        /// A healing copies an SSTable whole whose writes may still be retried, and so misses their records.
        RecentSstableHealsWhole,
        /// A healing leaves unsealed rows out of the change log.
        HealedRowsNotLogged,
    }
}

//! Fuzz targets: any bytes into the decoders. `cargo test` runs each for a moment; a fuzzer runs them for as long as it
//! is told to.

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kula_lattice::{
        Context, ContextKey, Join, Mutation, Partition,
        codec::{self, Input},
    };
    use kula_testkit::fuzz::{byte_strings, check_each};
    use kula_types::{PartitionKey, TableId, Timestamp};

    const ITERATIONS: usize = 5_000;

    /// A macro, because bolero names a target after the function that calls it.
    macro_rules! fuzz {
        ($check:expr) => {
            let check = $check;
            #[cfg(fuzzing)]
            bolero::check!().for_each(check);
            #[cfg(not(fuzzing))]
            check_each(byte_strings(0..=4096).take(ITERATIONS), |input| check(input));
        };
    }

    /// A partition that decodes must be fit for every operation on data.
    fn use_it(partition: Partition) {
        let digest = partition.digest(None);
        let mut compacted = partition.clone();
        compacted.compact(Some(Timestamp::MAX), None);
        assert_eq!(compacted.digest(None), digest);
        compacted.join(partition.clone());
        assert_eq!(compacted.digest(None), digest);
        std::hint::black_box(partition.view(Timestamp::MIN, None));
    }

    #[test]
    fn fuzz_mutation() {
        fuzz!(|input: &[u8]| {
            let bytes = Bytes::copy_from_slice(input);
            if let Ok(mutation) = Mutation::decode(&bytes) {
                assert_eq!(mutation.encode(), bytes);
                use_it(mutation.delta);
            }
        });
    }

    #[test]
    fn fuzz_partition() {
        fuzz!(|input: &[u8]| {
            let bytes = Bytes::copy_from_slice(input);
            let mut reader = Input::new(&bytes);
            if let Ok(partition) = codec::decode_partition(&mut reader) {
                let mut out = Vec::new();
                codec::encode_partition(&partition, &mut out);
                assert_eq!(out, bytes[..reader.position()]);
                use_it(partition);
            }
        });
    }

    /// An outline is a replica's answer; a coordinator looks at it, and never stores it as it is.
    #[test]
    fn fuzz_outline() {
        fuzz!(|input: &[u8]| {
            let bytes = Bytes::copy_from_slice(input);
            let mut reader = Input::outline(&bytes);
            if let Ok(partition) = codec::decode_partition(&mut reader) {
                let mut out = Vec::new();
                codec::encode_partition(&partition, &mut out);
                assert_eq!(out, bytes[..reader.position()]);
                use_it(partition);
            }
        });
    }

    #[test]
    fn fuzz_context() {
        let keys = [ContextKey { id: 0, secret: [0; 32] }];
        let key = PartitionKey(Bytes::from_static(b"k"));
        fuzz!(|input: &[u8]| {
            let text = String::from_utf8_lossy(input);
            assert!(Context::open(&text, TableId([0; 16]), &key, &keys).is_err());
        });
    }
}

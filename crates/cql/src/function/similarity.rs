//! `similarity_cosine`, `similarity_dot_product` and `similarity_euclidean`, scaled as in Cassandra: greater is nearer.

use crate::refusal::Reason;
use kula_index::Similarity;

/// The similarity as a `float`; None if a vector is empty.
pub(super) fn of(similarity: Similarity, a: &[u8], b: &[u8]) -> Result<Option<Vec<u8>>, Reason> {
    if a.is_empty() || b.is_empty() {
        return Ok(None);
    }
    if let Some(rule) = similarity.fault(a).or_else(|| similarity.fault(b)) {
        return Err(Reason::rule("a vector that is compared", rule));
    }
    let sum = |a: &[u8], b: &[u8], term: fn(f64, f64) -> f64| -> f64 {
        let element = |bytes: &[u8; 4]| f64::from(f32::from_be_bytes(*bytes));
        a.as_chunks().0.iter().zip(b.as_chunks().0).map(|(a, b)| term(element(a), element(b))).sum()
    };
    let dot = |a, b| sum(a, b, |a, b| a * b);
    #[allow(clippy::cast_possible_truncation, reason = "the result is a float")]
    let rounded = |number: f64| number as f32;
    let result = match similarity {
        Similarity::Cosine => (1.0 + rounded(dot(a, b) / (dot(a, a) * dot(b, b)).sqrt())) / 2.0,
        Similarity::DotProduct => (1.0 + rounded(dot(a, b))) / 2.0,
        Similarity::Euclidean => 1.0 / (1.0 + rounded(sum(a, b, |a, b| (a - b) * (a - b)))),
    };
    Ok(Some(result.to_be_bytes().into()))
}

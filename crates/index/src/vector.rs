//! The similarity of vectors of floats, by which `ORDER BY .. ANN OF` ranks rows.

use crate::limits::ELEMENT_MAX;

/// Sums that a loop keeps side by side. They are independent, so the compiler puts them into SIMD registers.
const LANES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Similarity {
    Cosine,
    DotProduct,
    Euclidean,
}

/// The way in which an index of vectors is searched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SearchMode {
    /// Every vector is scored, and the index has no codes.
    Exact,
    /// Like `Exact` while a node has few vectors, and like `Approximate` after that.
    Auto,
    /// The codes choose the vectors that are scored.
    Approximate,
}

/// A measure that is greater for a nearer vector. Only its order has a meaning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Score(u32);

impl Score {
    #[inline]
    pub(crate) fn of(number: f32) -> Score {
        let bits = (number + 0.0).to_bits();
        Score(if number < 0.0 { !bits } else { bits | 1 << 31 })
    }

    /// Bytes in the order of scores.
    pub fn to_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }

    pub fn from_bytes(bytes: [u8; 4]) -> Score {
        Score(u32::from_be_bytes(bytes))
    }
}

fn elements(value: &[u8]) -> impl Iterator<Item = f32> {
    value.as_chunks().0.iter().map(|bytes| f32::from_be_bytes(*bytes))
}

fn length(value: &[u8]) -> f64 {
    elements(value).map(|element| f64::from(element).powi(2)).sum::<f64>().sqrt()
}

impl Similarity {
    /// The rule that a vector breaks, which has the bytes of CQL; None if it can be ranked.
    pub fn fault(self, value: &[u8]) -> Option<&'static str> {
        if !elements(value).all(|element| element.abs() <= ELEMENT_MAX) {
            Some("has an element that is NaN, infinite or beyond 1e17")
        } else if value.is_empty() {
            Some("has no elements")
        } else if self == Similarity::Cosine && elements(value).all(|element| element == 0.0) {
            Some("has only zeros, and so no cosine")
        } else {
            None
        }
    }

    /// Appends a vector as indexes store it: little-endian, and for the cosine scaled to length 1, which leaves a search only
    /// the dot product. A vector with a `fault` appends nothing.
    pub fn pack(self, value: &[u8], out: &mut Vec<u8>) {
        if self.fault(value).is_none() {
            let factor = if self == Similarity::Cosine { length(value).recip() } else { 1.0 };
            #[allow(clippy::cast_possible_truncation, reason = "the product is rounded to a float on purpose")]
            out.extend(elements(value).flat_map(|element| ((f64::from(element) * factor) as f32).to_le_bytes()));
        }
    }
}

/// The vector of a query.
#[derive(Clone, Debug)]
pub struct Probe {
    pub(crate) similarity: Similarity,
    pub(crate) elements: Vec<f32>,
}

impl Probe {
    /// The probe for a vector with the bytes of CQL; None if the vector has a `Similarity::fault`.
    pub fn new(similarity: Similarity, value: &[u8]) -> Option<Probe> {
        let mut packed = Vec::new();
        similarity.pack(value, &mut packed);
        let elements: Vec<f32> = packed.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect();
        (!elements.is_empty()).then_some(Probe { similarity, elements })
    }

    /// Bytes of a packed vector.
    pub fn bytes(&self) -> usize {
        4 * self.elements.len()
    }

    /// The score of a packed vector.
    pub fn score(&self, packed: &[u8]) -> Score {
        Score::of(match self.similarity {
            Similarity::Cosine | Similarity::DotProduct => sum(&self.elements, packed, |a, b| a * b),
            Similarity::Euclidean => -sum(&self.elements, packed, |a, b| (a - b) * (a - b)),
        })
    }

    /// The score of a vector with the bytes of CQL, equal to the one that an index gives it. None if no index has it.
    pub fn score_of_value(&self, value: &[u8]) -> Option<Score> {
        let mut packed = Vec::with_capacity(value.len());
        self.similarity.pack(value, &mut packed);
        (packed.len() == self.bytes()).then(|| self.score(&packed))
    }
}

#[inline]
fn sum(elements: &[f32], packed: &[u8], term: impl Fn(f32, f32) -> f32) -> f32 {
    let (own, own_rest) = elements.as_chunks::<LANES>();
    let (theirs, their_rest) = packed.as_chunks::<4>().0.as_chunks::<LANES>();
    let mut sums = [0.0_f32; LANES];
    for (own, theirs) in own.iter().zip(theirs) {
        for lane in 0..LANES {
            sums[lane] += term(own[lane], f32::from_le_bytes(theirs[lane]));
        }
    }
    let rest = own_rest.iter().zip(their_rest).map(|(own, theirs)| term(*own, f32::from_le_bytes(*theirs)));
    sums.into_iter().chain(rest).sum()
}

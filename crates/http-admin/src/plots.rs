//! The figures that the operations page plots (`docs/operate/operations-page.md`).

use actix_web::HttpResponse;
use kula_http::{
    answer,
    front::Front,
    problem::Problem,
    route::{self, Parameter},
};
use kula_operator::series::Range;

pub fn samples(front: &Front, query: &str) -> Result<HttpResponse, Problem> {
    let mut after_ms = 0;
    for Parameter { name, value } in route::parameters(query) {
        after_ms = match (name.as_ref(), value.text().parse()) {
            ("after_ms", Ok(after_ms)) => after_ms,
            _ => return Err(route::parameter(&name, "the samples' route knows after_ms, in ms since 1970").into()),
        };
    }
    Ok(answer::json(&front.operator.samples(after_ms)))
}

pub(crate) async fn series(front: &Front, query: &str) -> Result<HttpResponse, Problem> {
    let (mut range, mut after_ms) = (Range::named("1h"), 0);
    for Parameter { name, value } in route::parameters(query) {
        match (name.as_ref(), value.text().parse()) {
            ("range", _) => range = Range::named(&value.text()),
            ("after_ms", Ok(ms)) => after_ms = ms,
            _ => return Err(route::parameter(&name, "the route knows range, and after_ms in ms since 1970").into()),
        }
    }
    let range = range.ok_or_else(|| route::parameter("range", "it is 10m, 1h, 6h, 24h or 7d"))?;
    Ok(answer::json(&front.operator.cluster_series(range, after_ms).await))
}

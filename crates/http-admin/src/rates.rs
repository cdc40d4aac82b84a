//! The route of the rates of this node's background work (`docs/operate/incidents.md`).

use crate::admin;
use actix_web::HttpResponse;
use kula_actor::Rate;
use kula_http::{answer, front::Front, problem::Problem, request::Request};
use kula_operator::codes;
use serde::Deserialize;
use serde_json::json;

/// Bytes a second; 0 for no bound. A rate that is missing stays as it is.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetRates {
    compaction: Option<u64>,
    repair: Option<u64>,
    streaming: Option<u64>,
}

pub fn show(front: &Front) -> HttpResponse {
    let (node, rates) = (front.operator.node_name(), &front.rates);
    let [compaction, repair, streaming] =
        [&rates.compaction, &rates.repair, &rates.streaming].map(|it| it.get().unwrap_or(0));
    answer::json(&json!({ "node": node, "compaction": compaction, "repair": repair, "streaming": streaming }))
}

pub(crate) async fn set(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let SetRates { compaction, repair, streaming } = admin::read_command(front, &mut request).await?;
    let rates = &front.rates;
    let wanted = [
        ("compaction", &rates.compaction, compaction),
        ("repair", &rates.repair, repair),
        ("streaming", &rates.streaming, streaming),
    ];
    let wanted: Vec<_> = wanted.into_iter().filter_map(|(name, rate, bytes)| Some((name, rate, bytes?))).collect();
    // The deadlines of repair's answers follow from its rate, so it always has one.
    if let Some((name, _, bytes)) =
        wanted.iter().find(|(name, _, bytes)| *bytes < Rate::MIN && (*bytes > 0 || *name == "repair"))
    {
        let detail = format!("the rate of {name} is at least {} bytes a second, not {bytes}", Rate::MIN);
        return Err(Problem::new(&codes::RATE, detail, "kula rate: the rates in force"));
    }
    wanted.iter().for_each(|(_, rate, bytes)| rate.set(*bytes));
    if let Some(caller) = request.caller {
        let words = wanted.iter().map(|(name, _, bytes)| format!(" {name}={bytes}"));
        caller.command.get_or_init(|| format!("rate{}", words.collect::<String>()));
    }
    Ok(show(front))
}

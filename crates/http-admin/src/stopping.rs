//! `GET /v1/ok-to-stop?node=NAME..`.

use actix_web::HttpResponse;
use kula_http::{
    answer,
    front::Front,
    problem::Problem,
    route::{self, Parameter},
};

pub(crate) async fn ok_to_stop(front: &Front, query: &str) -> Result<HttpResponse, Problem> {
    const ACCEPTS: &str = "this route takes node=NAME, once for each node";
    let mut nodes = Vec::new();
    for Parameter { name, value } in route::parameters(query) {
        if name != "node" {
            return Err(route::parameter(&name, ACCEPTS).into());
        }
        nodes.push(value.text().into_owned());
    }
    if nodes.is_empty() {
        return Err(route::parameter("node", "it is missing; give node=NAME once for each node").into());
    }
    Ok(answer::json(&front.operator.ok_to_stop(&nodes).await?))
}

/// The probe of Kubernetes. `kula_http` has checked that the node serves.
pub(crate) async fn counts_as_replica(front: &Front) -> Result<HttpResponse, Problem> {
    match front.operator.lacks_for_replica().await {
        Some(sentence) => Err(kula_http::refusal::Refusal::NotServing { sentence }.into()),
        None => Ok(answer::text("replica\n")),
    }
}

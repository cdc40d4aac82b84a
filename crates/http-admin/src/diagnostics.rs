//! The route from which `kula doctor --bundle` gets each node's part (`docs/operate/bug-reports.md`).

use actix_web::HttpResponse;
use kula_http::{
    front::Front,
    problem::Problem,
    route::{self, Parameter},
};

pub(crate) async fn show(front: &Front, query: &str) -> Result<HttpResponse, Problem> {
    let mut node = None;
    for Parameter { name, value } in route::parameters(query) {
        match name.as_ref() {
            "node" => node = Some(value.text().to_string()),
            _ => return Err(route::parameter(&name, "the route knows node, which is a name or an id").into()),
        }
    }
    let json = front.operator.diagnostics(node.as_deref()).await?;
    Ok(HttpResponse::Ok().content_type("application/json").body(json.0))
}

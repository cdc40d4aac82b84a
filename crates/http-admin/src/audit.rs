//! The route that reads the audit of data access, a page of one member at a time (`docs/operate/audit.md`).

use actix_web::{HttpResponse, http::header::ContentType};
use kula_access::{Permission, Resource};
use kula_access_log::{Filter, Search, limits};
use kula_http::{
    front::Front,
    problem::Problem,
    refusal::Refusal,
    request::Request,
    route::{self, Parameter},
};
use kula_types::Timestamp;

pub(crate) async fn page(front: &Front, request: &Request<'_>) -> Result<HttpResponse, Problem> {
    // Scrapers of metrics have MONITOR, and the audit tells what other roles do.
    request.need(Permission::Describe, Resource::AllRoles)?;
    let (node, search) = parse(request.query)?;
    let page = front
        .operator
        .audit_page(node.as_deref(), search, request.head.timeout.unwrap_or(limits::PAGE_TIMEOUT))
        .await?;
    Ok(HttpResponse::Ok().content_type(ContentType::json()).body(page))
}

fn parse(query: &str) -> Result<(Option<String>, Search), Refusal> {
    let (mut node, mut filter, mut after) = (None, Filter::default(), None);
    for Parameter { name, value } in route::parameters(query) {
        let (text, refused) = (value.text().into_owned(), |accepts| route::parameter(&name, accepts));
        let time = || {
            let time = text.parse().ok().filter(|micros| *micros >= 0).and_then(|it| Timestamp::from_micros(it).ok());
            time.ok_or_else(|| refused("it is in microseconds since 1970"))
        };
        let is_repeated = match name.as_ref() {
            "node" => node.replace(text).is_some(),
            "table" if Filter::is_table(&text) => filter.table.replace(text).is_some(),
            "table" => return Err(refused("it is KEYSPACE.TABLE or KEYSPACE.*")),
            "role" if (1..=limits::NAME_CHARS_MAX).contains(&text.len()) => filter.role.replace(text).is_some(),
            "role" => return Err(refused("it is the name of a role")),
            "since_us" => filter.since.replace(time()?).is_some(),
            "until_us" => filter.until.replace(time()?).is_some(),
            "after" => after.replace(text.parse().map_err(|()| refused("it is the member next of a page"))?).is_some(),
            _ => return Err(refused("the route knows node, table, role, since_us, until_us and after")),
        };
        if is_repeated {
            return Err(refused("it is given once"));
        }
    }
    Ok((node, Search { filter, after }))
}

//! The operations page (`docs/operations-page.md`): its files, which are part of the binary, and the samples it plots.

use crate::{
    answer,
    front::Front,
    limits,
    problem::Problem,
    refusal::Refusal,
    route::{self, Parameter},
};
use actix_web::{HttpResponse, http::header};

/// The page may load only its own files and ask only its own node. Trusted Types forbid its scripts to turn text into
/// HTML, because names and log lines come from others.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

struct PageFile {
    name: &'static str,
    content_type: &'static str,
    text: &'static str,
}

macro_rules! page_file {
    ($name:literal, $content_type:expr) => {
        PageFile { name: $name, content_type: $content_type, text: include_str!(concat!("../page/", $name)) }
    };
}

const INDEX: PageFile = page_file!("index.html", "text/html; charset=utf-8");
const FILES: &[PageFile] = &[
    page_file!("style.css", "text/css; charset=utf-8"),
    page_file!("icon.svg", "image/svg+xml"),
    page_file!("main.js", SCRIPT),
    page_file!("api.js", SCRIPT),
    page_file!("dom.js", SCRIPT),
    page_file!("format.js", SCRIPT),
    page_file!("status.js", SCRIPT),
    page_file!("ring.js", SCRIPT),
    page_file!("plots.js", SCRIPT),
    page_file!("mailboxes.js", SCRIPT),
    page_file!("tasks.js", SCRIPT),
    page_file!("usage.js", SCRIPT),
    page_file!("events.js", SCRIPT),
];

const _: () = assert!(INDEX.text.len() + bytes_of(FILES) <= limits::PAGE_FILES_BYTES_MAX);

const fn bytes_of(files: &[PageFile]) -> usize {
    match files {
        [] => 0,
        [first, rest @ ..] => first.text.len() + bytes_of(rest),
    }
}

pub fn index() -> HttpResponse {
    response(&INDEX)
}

pub fn file(name: &str) -> Result<HttpResponse, Problem> {
    Ok(response(FILES.iter().find(|file| file.name == name).ok_or(Refusal::NoSuchRoute)?))
}

fn response(file: &PageFile) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(file.content_type)
        .insert_header((header::CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        // A cache could mix the files of two releases.
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .body(file.text)
}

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

//! The operations page (`docs/operate/operations-page.md`): its files, which are part of the binary.

use crate::{head::Head, limits, problem::Problem, refusal::Refusal};
use actix_web::{HttpResponse, http::header};
use flate2::{Compression, write::GzEncoder};
use std::{io::Write, sync::LazyLock};

/// The page may load only its own files and ask only its own node. Trusted Types forbid its scripts to turn text into
/// HTML, because names and log lines come from others.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

struct PageFile {
    name: &'static str,
    content_type: &'static str,
    text: &'static str,
    /// The text, which is compressed at the first call.
    gzipped: fn() -> Option<&'static [u8]>,
}

macro_rules! page_file {
    ($name:literal, $content_type:expr) => {
        page_file!("", $name, $content_type)
    };
    ($folder:literal, $name:literal, $content_type:expr) => {{
        const TEXT: &str = include_str!(concat!("../page/", $folder, $name));
        static GZIPPED: LazyLock<Option<Vec<u8>>> = LazyLock::new(|| gzip(TEXT));
        PageFile { name: $name, content_type: $content_type, text: TEXT, gzipped: || GZIPPED.as_deref() }
    }};
}

const INDEX: PageFile = page_file!("index.html", "text/html; charset=utf-8");
const FILES: &[PageFile] = &[
    page_file!("style.css", "text/css; charset=utf-8"),
    page_file!("icon.svg", "image/svg+xml"),
    page_file!("main.js", SCRIPT),
    page_file!("api.js", SCRIPT),
    page_file!("dom.js", SCRIPT),
    page_file!("feeds.js", SCRIPT),
    page_file!("format.js", SCRIPT),
    page_file!("status.js", SCRIPT),
    page_file!("ring.js", SCRIPT),
    page_file!("plots.js", SCRIPT),
    page_file!("mailboxes.js", SCRIPT),
    page_file!("tasks.js", SCRIPT),
    page_file!("usage.js", SCRIPT),
    page_file!("events.js", SCRIPT),
    page_file!("address.js", SCRIPT),
    page_file!("sorted.js", SCRIPT),
    page_file!("series.js", SCRIPT),
    page_file!("chart.js", SCRIPT),
    page_file!("summary.js", SCRIPT),
    page_file!("node.js", SCRIPT),
    page_file!("table.js", SCRIPT),
    page_file!("clients.js", SCRIPT),
    page_file!("incidents.js", SCRIPT),
    page_file!("vendor/", "uPlot.iife.min.js", SCRIPT),
    page_file!("vendor/", "uPlot.min.css", "text/css; charset=utf-8"),
];

const _: () = assert!(INDEX.text.len() + bytes_of(FILES) <= limits::PAGE_FILES_BYTES_MAX);

const fn bytes_of(files: &[PageFile]) -> usize {
    match files {
        [] => 0,
        [first, rest @ ..] => first.text.len() + bytes_of(rest),
    }
}

pub fn index(head: &Head<'_>) -> HttpResponse {
    response(&INDEX, head)
}

pub fn file(name: &str, head: &Head<'_>) -> Result<HttpResponse, Problem> {
    Ok(response(FILES.iter().find(|file| file.name == name).ok_or(Refusal::NoSuchRoute)?, head))
}

fn response(file: &PageFile, head: &Head<'_>) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    response
        .content_type(file.content_type)
        .insert_header((header::CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        // A cache could mix the files of two releases.
        .insert_header((header::CACHE_CONTROL, "no-store"));
    match head.accept_encoding.filter(|codings| accepts_gzip(codings)).and_then(|_| (file.gzipped)()) {
        Some(gzipped) => response.insert_header((header::CONTENT_ENCODING, "gzip")).body(gzipped),
        None => response.body(file.text),
    }
}

/// Whether an `Accept-Encoding` names gzip with a weight above zero (RFC 9110 §12.5.3).
fn accepts_gzip(codings: &str) -> bool {
    codings.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit| ('1'..='9').contains(&digit))
    })
}

fn gzip(text: &str) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).ok()
}

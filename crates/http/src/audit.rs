//! Reports operators' commands and refused logins to the audit. A command is a request that changes more than data.

use crate::{caller::Caller, front::Front, problem::Problem};
use actix_web::{HttpRequest, HttpResponse};
use kula_access_log::Receipt;
use kula_operator::{Code, CommandDone, codes};
use std::cell::OnceCell;

/// The record of one request. A command is reported even if its client leaves before the answer.
pub struct AuditRecord<'a> {
    /// `None` while the node starts.
    front: Option<&'a Front>,
    request: &'a HttpRequest,
    /// The client's trace id.
    trace: Option<&'a str>,
    /// Set once the client has logged in.
    pub caller: OnceCell<Caller>,
    pub receipt: Receipt,
}

/// The text of a command that has succeeded, as an extension of its response. A node without roles has no `Caller` to keep it.
pub struct Described(pub String);

/// The end of a request.
struct Outcome<'a> {
    status: u16,
    code: Option<&'static Code>,
    /// The role of a login that was refused.
    role: Option<&'a str>,
    response: Option<&'a HttpResponse>,
    trace: Option<&'a str>,
}

impl<'a> AuditRecord<'a> {
    pub fn new(front: Option<&'a Front>, request: &'a HttpRequest, trace: Option<&'a str>) -> Self {
        AuditRecord { front, request, trace, caller: OnceCell::new(), receipt: Receipt::default() }
    }

    /// Does nothing after `refused`.
    pub fn answered(&mut self, response: &HttpResponse) {
        self.receipt.succeeded();
        let status = response.status().as_u16();
        self.report(Outcome { status, code: None, role: None, response: Some(response), trace: self.trace });
    }

    /// `trace` is the id in the problem's document.
    pub fn refused(&mut self, problem: &Problem, trace: &str) {
        if let Some(front) = self.front.filter(|_| problem.mark(&self.receipt)) {
            crate::data_use::record_refusal(front, self.request, self.caller.get(), problem);
        }
        let role = problem.facts.get("role").and_then(|role| role.as_str());
        self.report(Outcome {
            status: problem.status().as_u16(),
            code: Some(problem.code),
            role,
            response: None,
            trace: Some(trace),
        });
    }

    fn report(&mut self, Outcome { status, code, role, response, trace }: Outcome<'_>) {
        let Some(front) = self.front.take() else { return };
        let (method, path, caller) = (self.request.method(), self.request.uri().path(), self.caller.get());
        let is_command = !method.is_safe() && path.starts_with("/v1/") && path != crate::archive::RESTORABLE;
        let described = || Some(response?.extensions().get::<Described>()?.0.clone());
        let may_show = |role: &&str| {
            !self.request.headers().contains_key(actix_web::http::header::AUTHORIZATION)
                || front.access.as_ref().is_some_and(|access| access.may_show(role))
        };
        let done = || CommandDone {
            command: match caller.and_then(|caller| caller.command.get().cloned()).or_else(described) {
                Some(command) => command,
                None => format!("{method} {}", without_key(path)),
            },
            status,
            code: code.map(|code| code.code),
            from: self.request.peer_addr().map(|address| address.ip().to_string()),
            role: caller.map(|caller| caller.principal.name().as_str()).or(role.filter(may_show)).map(str::to_owned),
            trace: Some(front.trace(trace)),
        };
        // Anybody can cause these, so they pass the bound on refusals.
        let is_refusal =
            matches!(status, 401 | 403) || (is_command && (caller.is_none() || (400..500).contains(&status)));
        match &front.access {
            Some(access) if is_refusal => access.report_refusal(done),
            _ if is_command => front.operator.report(&done()),
            _ => {}
        }
    }
}

impl Drop for AuditRecord<'_> {
    fn drop(&mut self) {
        // Every role may begin a change of roles, because its body decides what it needs. Without the body it is a refusal.
        let is_unread = self.caller.get().is_none_or(|caller| caller.command.get().is_none());
        let status = if is_unread && self.request.uri().path().starts_with("/v1/roles") { 408 } else { 504 };
        self.report(Outcome { status, code: Some(&codes::ANSWER_LOST), role: None, response: None, trace: self.trace });
    }
}

/// A path up to its table. Keys are data, which the readers of the audit may have no permission for.
pub fn without_key(path: &str) -> &str {
    let segments = match path.split('/').nth(2) {
        _ if !path.starts_with("/v1/") => 3,
        Some("replica" | "history" | "tombstone") => 4,
        _ => return path,
    };
    path.match_indices('/').nth(segments).map_or(path, |(end, _)| &path[..end])
}

//! The report and the exit code of `kula migrate copy --roles`.

use super::{printable, problem};
use crate::client::Failure;
use kula_migrate::RolesOutcome;
use kula_operator::codes;

pub fn report(outcome: &RolesOutcome) -> String {
    let RolesOutcome { created, existing, memberships, grants, differences, refused, undecided, missing_grants } =
        outcome;
    let mut lines = vec![format!("roles created: {created}; memberships: {memberships}; grants: {grants}")];
    if *existing > 0 {
        lines.push(format!("roles that the target had already, and that keep their password and login: {existing}"));
    }
    for (title, list) in [
        ("differences from the source", differences),
        ("refused by the target", refused),
        ("causes for which no role was changed", undecided),
        ("grants that give the access of the source, which has AllowAllAuthorizer", missing_grants),
    ] {
        lines.extend((!list.is_empty()).then(|| format!("{title}: {}", list.len())));
        lines.extend(list.iter().map(|it| format!("  {}", printable(it))));
    }
    lines.join("\n")
}

pub fn check(outcome: &RolesOutcome) -> Result<(), Failure> {
    if let Some(first) = outcome.undecided.first() {
        let hint = "decide each role that is listed above, and run the command again";
        return Err(problem(&codes::MIGRATE_REFUSED, &format!("no role and no row was copied: {first}"), hint));
    }
    if let Some(first) = outcome.missing_grants.first() {
        let detail = format!(
            "the source has no authorizer, so its roles arrive without any access, and no row was copied; {first}"
        );
        return Err(problem(
            &codes::MIGRATE_REFUSED,
            &detail,
            "run the grants above, or narrower ones, and the same command again",
        ));
    }
    let Some(first) = outcome.refused.first() else { return Ok(()) };
    let detail = format!("roles, memberships and grants that the target refused: {}; {first}", outcome.refused.len());
    Err(problem(&codes::MIGRATE_REFUSED, &detail, "remove the cause, and run the same command again"))
}

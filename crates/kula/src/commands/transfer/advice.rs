//! The next step after an import or export that failed.

use crate::{exit::Verdict, next};
use kula_operator::codes::{self, Code};
use kula_records::{ReadError, RequestError, TransferError, Unrepresentable};

fn page(error: &TransferError) -> Option<&'static Code> {
    Some(match error {
        TransferError::File { .. } => &codes::FILE_UNUSABLE,
        TransferError::Record { error, .. } => match error {
            ReadError::Io(_) => &codes::FILE_UNUSABLE,
            ReadError::Header { .. } | ReadError::Doubt { .. } | ReadError::Malformed { .. } => {
                &codes::RECORD_MALFORMED
            }
            ReadError::NoKey { .. } | ReadError::NoKeyColumn { .. } | ReadError::EmptyKey { .. } => {
                &codes::RECORD_WITHOUT_KEY
            }
            ReadError::NoColumn { .. } => &codes::RECORDS_UNLIKE_TABLE,
            ReadError::TooLarge { .. } => &codes::RECORD_TOO_LARGE,
        },
        TransferError::Refused { problem, .. } => return codes::find(&problem.code),
        TransferError::Interrupted { .. } => &codes::IMPORT_INTERRUPTED,
        TransferError::GaveUp { .. } => &codes::IMPORT_GAVE_UP,
        TransferError::Differs { .. } => &codes::READ_BACK_DIFFERS,
        TransferError::Unread { .. } => &codes::READ_BACK_INCOMPLETE,
        TransferError::Unrepresentable { .. } => &codes::RECORD_UNFIT,
        TransferError::Siblings { .. } => &codes::EXPORT_SIBLINGS,
        TransferError::NoColumns { .. } | TransferError::OtherKey { .. } | TransferError::Options { .. } => {
            &codes::RECORDS_UNLIKE_TABLE
        }
        TransferError::Level(_) => &codes::CONSISTENCY_LEVEL,
        TransferError::Request(RequestError::Problem(problem)) => return codes::find(problem["code"].as_str()?),
        TransferError::Request(_) | TransferError::Client(_) | TransferError::Panicked(_) => return None,
    })
}

/// The page behind it, where there is one.
pub fn code(error: &TransferError) -> Option<&'static str> {
    page(error).map(|code| code.code)
}

pub fn why(error: &TransferError) -> Option<String> {
    match error {
        TransferError::Refused { problem, .. } => Some(problem.detail.clone()).filter(|detail| !detail.is_empty()),
        TransferError::Record { skipped: 1.., error, .. } if error.is_of_one_record() => {
            Some("more records cannot be read than --skip-bad allows".into())
        }
        _ => None,
    }
}

/// The next command.
pub fn next(error: &TransferError) -> String {
    let resumed = |can_resume: bool| {
        if can_resume {
            "the same command again goes on where it was"
        } else {
            "give the same command and the same input again: what is stored is only put once more"
        }
    };
    match error {
        TransferError::File { .. } => "check the path, its permissions, and df -h".into(),
        TransferError::Record { error, .. } => match error {
            ReadError::Io(_) => {
                "check the disk or pipe it comes from; the same command again goes on where it was".into()
            }
            ReadError::Header { what, .. } | ReadError::Malformed { what, .. } if what.contains(" --") => {
                "the same command with the option that fits the file, or mend that line".into()
            }
            ReadError::Doubt { .. } => "the same command with the option that fits the file".into(),
            ReadError::Header { .. } => "correct that line, or say with --format what the file holds".into(),
            ReadError::NoKey { field, .. } | ReadError::NoKeyColumn { field, .. } => {
                let field = next::word(field);
                format!("the same command with the field that holds the key of every record, as in --key {field}")
            }
            ReadError::NoColumn { field, .. } => format!(
                "the same command with --columns adds the columns that are missing, and --skip-field {} leaves this field out",
                next::word(field)
            ),
            ReadError::Malformed { .. } | ReadError::EmptyKey { .. } | ReadError::TooLarge { .. } => {
                "mend that line and give the same command again, or leave such records out: --skip-bad 10".into()
            }
        },
        TransferError::Refused { problem, .. } if problem.hint.is_empty() => "kula status".into(),
        TransferError::Refused { problem, .. } => problem.hint.clone(),
        TransferError::Interrupted { can_resume, .. } => resumed(*can_resume).into(),
        TransferError::GaveUp { can_resume, .. } => {
            format!("kula status: what is amiss; then {}", resumed(*can_resume))
        }
        TransferError::Differs { .. } => {
            "was the table written to meanwhile? if not, import again: it puts every record once more".into()
        }
        TransferError::Unread { .. } => {
            "kula status: whether it is back; then import once more with --verify, which changes nothing".into()
        }
        TransferError::Unrepresentable { unfit: Unrepresentable::Loss(_), .. } => {
            "jsonl without --key keeps the most, and a backup keeps all; or the same command with --accept-loss".into()
        }
        TransferError::Unrepresentable { table, unfit, .. } if unfit.fits_jsonl() => {
            let export = next::command(&["export", "-t", table, "FILE.jsonl"]);
            format!("{export}: takes any table, without --key")
        }
        TransferError::Unrepresentable { .. } => "leave --key out: the key is written in a field of its own".into(),
        TransferError::Siblings { key, table } => {
            let get = next::on_key("get", &[key], table, &[]);
            format!("{get}: shows them, and the command that merges them; or export the newest of each with --newest")
        }
        TransferError::NoColumns { .. } => "leave --columns out, or name a new table with -t".into(),
        TransferError::OtherKey { .. } => "leave --key out: a table with columns knows its key".into(),
        TransferError::Options { .. } => "correct that option, or leave it out".into(),
        TransferError::Level(_) => "the same command with -c quorum, or with -c all".into(),
        TransferError::Request(_) | TransferError::Client(_) | TransferError::Panicked(_) => {
            "kula status: what is amiss".into()
        }
    }
}

pub fn verdict(error: &TransferError) -> Verdict {
    match error {
        TransferError::GaveUp { .. } => Verdict::Unavailable,
        TransferError::Unread { .. } => Verdict::Degraded,
        TransferError::NoColumns { .. }
        | TransferError::OtherKey { .. }
        | TransferError::Level(_)
        | TransferError::Options { .. } => Verdict::Usage,
        TransferError::File { .. }
        | TransferError::Record { .. }
        | TransferError::Refused { .. }
        | TransferError::Interrupted { .. }
        | TransferError::Differs { .. }
        | TransferError::Unrepresentable { .. }
        | TransferError::Siblings { .. }
        | TransferError::Request(_)
        | TransferError::Client(_)
        | TransferError::Panicked(_) => Verdict::Error,
    }
}

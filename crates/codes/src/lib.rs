//! The catalogue of error codes, which `kula explain CODE` prints and every problem names.
//!
//! One table, with one page per code under `docs/codes/`. Codes are permanent: a number that was shown to a user never
//! gets another meaning, and the page of a condition that no longer exists stays. The first two digits are the family.

mod command_done;

pub use command_done::CommandDone;

/// One condition that users may meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code {
    /// The code, such as `K0301`, in answers, logs and exit messages.
    pub code: &'static str,
    /// The HTTP status of a problem with this code; None if no response has it.
    pub status: Option<u16>,
    /// The last part of the RFC 9457 type `urn:kula:problem:<slug>`.
    pub slug: &'static str,
    /// One short clause without numbers.
    pub title: &'static str,
    /// The page in Markdown: what happened, why, the state afterwards, and the next step.
    pub page: &'static str,
}

macro_rules! codes {
    ($($name:ident = $code:literal, $status:expr, $slug:literal, $title:literal;)*) => {
        $(
            #[doc = concat!($code, ": ", $title)]
            pub const $name: Code = Code {
                code: $code,
                status: $status,
                slug: $slug,
                title: $title,
                page: include_str!(concat!("../../../docs/codes/", $code, ".md")),
            };
        )*
        /// Every code, in order.
        pub const ALL: &[Code] = &[$($name),*];
    };
}

codes! {
    // The request itself.
    KEY_ENCODING = "K0101", Some(400), "key-encoding", "The key cannot be decoded";
    KEY_TOO_LONG = "K0102", Some(400), "key-too-long", "The key is too long";
    VALUE_TOO_LARGE = "K0103", Some(413), "value-too-large", "The value is too large";
    CONSISTENCY_LEVEL = "K0104", Some(400), "consistency-level", "No such consistency level";
    HEADER = "K0105", Some(400), "header", "A header cannot be read";
    CONTEXT_MALFORMED = "K0106", Some(400), "context-malformed", "The context cannot be read";
    CONTEXT_FORGED = "K0107", Some(400), "context-forged", "The context is forged";
    CONTEXT_MISPLACED = "K0108", Some(400), "context-misplaced", "The context belongs to another key";
    CONTEXT_UNKNOWN_KEY = "K0109", Some(400), "context-unknown-key", "The context was sealed with an unknown key";
    TIMESTAMP_NOT_ALLOWED = "K0110", Some(400), "timestamp-not-allowed", "A timestamp is not allowed here";
    CLOCK_AHEAD = "K0111", Some(400), "clock-ahead", "The timestamp is too far ahead";
    JSON = "K0112", Some(400), "json", "The body is not the JSON that is needed";
    NO_SUCH_ROUTE = "K0113", Some(404), "no-such-route", "No such route";
    METHOD_NOT_ALLOWED = "K0114", Some(405), "method-not-allowed", "This method does not apply here";
    HEAD_TOO_LARGE = "K0115", Some(431), "head-too-large", "The head of the request is too large";
    BODY_TOO_SLOW = "K0116", Some(408), "body-too-slow", "The body came too slowly";
    BATCH_TOO_LARGE = "K0117", Some(413), "batch-too-large", "The batch is too large";
    PARAMETER = "K0118", Some(400), "parameter", "A query parameter cannot be read";
    NAME = "K0119", Some(400), "name", "Not a name for a keyspace or table";
    SETTING = "K0120", Some(400), "setting", "A setting has no such value";
    BODY_INCOMPLETE = "K0121", Some(400), "body-incomplete", "The body is incomplete";
    BODY_ENCODED = "K0122", Some(415), "body-encoded", "The body is encoded";
    TIMESTAMP_UNIT = "K0123", Some(400), "timestamp-unit", "The timestamp is not in microseconds";
    FOREIGN_PAGE = "K0124", Some(403), "foreign-page", "A web page of another origin asks";
    FOREIGN_HOST = "K0125", Some(403), "foreign-host", "The request is for another host";
    CONTENT_TYPE = "K0126", Some(415), "content-type", "The body is not said to be JSON";
    BELOW_SEAL = "K0127", Some(400), "below-seal", "The timestamp lies below the table's seal";
    WRONG_KIND = "K0128", Some(400), "wrong-kind", "The route does not fit the kind of the table";
    OPERATION_FORM = "K0129", Some(400), "operation-form", "The operation does not fit the type of the value";
    OPERATION_TOO_LARGE = "K0130", Some(413), "operation-too-large", "The operation is too large";
    COUNTER_OVERFLOW = "K0131", Some(409), "counter-overflow", "The sum would not fit 64 bits";
    TOO_MANY_ADDITIONS = "K0132", Some(409), "too-many-additions", "Too many additions wait to be folded";
    RETRY_TOO_LATE = "K0133", Some(409), "retry-too-late", "The retry comes too late to be recognised";
    NO_HIGHER_TIMESTAMP = "K0134", Some(409), "no-higher-timestamp", "The data has the highest possible timestamp";
    CONTEXT_OUTDATED = "K0135", Some(409), "context-outdated", "The context no longer tells what to remove";
    LARGE_ROW = "K0136", Some(413), "row-too-large", "A row or a partition is very large";
    CONDITION_UNMET = "K0137", Some(412), "condition-unmet", "The condition does not hold";
    CURSOR = "K0138", Some(400), "cursor", "The cursor does not belong to this feed";
    LOGIN_NEEDED = "K0150", Some(401), "login-needed", "A login is needed";
    LOGIN_REFUSED = "K0151", Some(401), "login-refused", "The login is refused";
    NOT_PERMITTED = "K0152", Some(403), "not-permitted", "The role lacks a permission";
    ROLE_COMMAND = "K0153", Some(400), "role-command", "The command about roles is not valid";
    LOG_LEVEL = "K0170", Some(400), "log-level", "The log level cannot be set";
    RATE = "K0171", Some(400), "rate", "The rate cannot be set";
    SETTING_CHANGE = "K0172", Some(400), "setting-change", "The settings cannot be changed in this way";
    // Health.
    NOT_READY = "K0201", Some(503), "not-ready", "The node is not ready";
    ACTOR_STUCK = "K0202", None, "actor-stuck", "A part of the node does not answer";
    NODE_CLOCK_OFF = "K0203", None, "node-clock-off", "The node's clock is not the cluster's";
    WAITING_FOR_RING = "K0204", Some(503), "waiting-for-ring", "Waiting for a ring";
    PEER_REFUSED = "K0205", None, "peer-refused", "Two nodes do not speak with each other";
    CUT_OFF = "K0206", None, "cut-off", "A node is cut off";
    NODE_DOWN = "K0207", None, "node-down", "A node is down";
    VIEWS_DIFFER = "K0208", None, "views-differ", "Nodes see things differently";
    HINTS_WAIT = "K0209", None, "hints-wait", "Hints wait for a node that is up";
    HINTS_NOT_KEPT = "K0210", None, "hints-not-kept", "Hints could not be kept";
    NODE_SILENT = "K0211", None, "node-silent", "A node did not tell its view";
    QUORUM_LOST = "K0212", None, "quorum-lost", "Some keys lack a quorum";
    CLOCK_SKEW = "K0213", None, "clock-skew", "Clocks are apart";
    REFUSED_BY_CLUSTER = "K0214", Some(503), "refused-by-cluster", "The cluster refuses this node";
    TIME_UNKNOWN = "K0215", None, "time-unknown", "The cluster's time is not known";
    DATACENTRE_CUT = "K0216", None, "datacentre-cut", "A data centre is cut off";
    CLIENT_CLOCK_OFF = "K0217", None, "client-clock-off", "A client's timestamps are off the cluster's time";
    NOT_SERVING = "K0218", Some(503), "not-serving", "The node cannot serve its clients";
    REPAIR_OVERDUE = "K0219", None, "repair-overdue", "Repair is overdue";
    RANGES_HELD = "K0220", None, "ranges-held", "Tombstones are kept in some ranges";
    ROUNDS_BEHIND = "K0221", None, "rounds-behind", "Seal rounds are behind";
    // Availability.
    UNAVAILABLE = "K0301", Some(503), "unavailable", "Too few replicas";
    TIMEOUT = "K0302", Some(504), "timeout", "The deadline passed";
    OVERLOADED = "K0303", Some(429), "overloaded", "Too much at once";
    TOO_MANY_SIBLINGS = "K0304", Some(409), "too-many-siblings", "Too many siblings";
    DISK_FULL = "K0305", Some(503), "disk-full", "The disk is full";
    CLOCK_LEASE = "K0306", Some(503), "clock-lease", "The clock's lease has run out";
    SHUTTING_DOWN = "K0307", Some(503), "shutting-down", "The node is shutting down";
    ANSWER_LOST = "K0308", Some(504), "answer-lost", "The answer was lost";
    NO_RING_MAJORITY = "K0309", Some(503), "no-ring-majority", "The ring has no majority";
    RING_CONTESTED = "K0310", Some(503), "ring-contested", "Another change of the ring was first";
    TOO_MANY_CONNECTIONS = "K0311", Some(503), "too-many-connections", "Too many connections";
    CONTEXT_NOT_MET = "K0312", Some(504), "context-not-met", "No replica within reach has what the context names";
    MINORITY = "K0313", Some(503), "minority", "Too many members are away to remove data";
    NO_SCHEMA_MAJORITY = "K0314", Some(503), "no-schema-majority", "A change of the schema needs a majority";
    ROLE_LIMIT = "K0350", Some(429), "role-limit", "The role has reached its limit";
    TOO_MANY_LOGINS = "K0351", Some(429), "too-many-logins", "Too many logins or changes of roles wait";
    ROLES_STALE = "K0352", Some(503), "roles-stale", "The roles of this node may be out of date";
    PARTITION_DENIED = "K0353", Some(403), "partition-denied", "An operator has blocked the partition";
    PARTITION_RATE = "K0354", Some(429), "partition-rate", "The partition has reached its rate";
    CLIENT_OVERLOADS = "K0355", None, "client-overloads", "A client asks for more than the cluster can do";
    MEMBER_AVOIDED = "K0356", None, "member-avoided", "Reads avoid a slow member";
    AUDIT_UNRECORDED = "K0360", Some(503), "audit-unrecorded", "The request cannot be recorded";
    // Names and keys.
    NO_SUCH_KEYSPACE = "K0401", Some(404), "no-such-keyspace", "No such keyspace";
    NO_SUCH_TABLE = "K0402", Some(404), "no-such-table", "No such table";
    KEYSPACE_EXISTS = "K0403", Some(409), "keyspace-exists", "The keyspace exists already";
    NO_SUCH_KEY = "K0404", Some(404), "no-such-key", "No such key";
    TABLE_EXISTS = "K0405", Some(409), "table-exists", "The table exists already";
    SCHEMA_CONFLICT = "K0406", Some(409), "schema-conflict", "The schema change does not fit";
    NOT_EVERYWHERE = "K0407", Some(504), "not-everywhere", "Done here, not yet everywhere";
    NOT_AN_OWNER = "K0408", Some(404), "not-an-owner", "The node does not own this key";
    NO_SUCH_NODE = "K0409", Some(404), "no-such-node", "No such node";
    NO_SUCH_TASK = "K0410", Some(404), "no-such-task", "No such task";
    TASK_OVER = "K0411", Some(409), "task-over", "The task is over";
    NO_SUCH_SNAPSHOT = "K0412", Some(404), "no-such-snapshot", "No such snapshot";
    PLAN_CONFLICT = "K0413", Some(409), "plan-conflict", "The plan does not fit";
    UPGRADE_UNFINISHED = "K0414", Some(409), "upgrade-unfinished", "Not every node runs the new release";
    NO_SUCH_QUERY = "K0415", Some(404), "no-such-query", "No such statement is running";
    QUERY_IS_WRITE = "K0416", Some(409), "query-is-write", "A write cannot be cancelled";
    NO_SUCH_ACTOR = "K0420", Some(404), "no-such-actor", "No such actor";
    ACTOR_NOT_RESTARTED = "K0421", Some(409), "actor-not-restarted", "The actor cannot be restarted";
    CHANGES_OFF = "K0430", Some(409), "changes-off", "The table's changes are not logged";
    CHANGES_GAP = "K0431", Some(410), "changes-gap", "The change feed has a gap";
    CHANGES_UNREADABLE = "K0432", Some(409), "changes-unreadable", "The change feed cannot show a row";
    NO_SUCH_ROLE = "K0450", Some(404), "no-such-role", "No such role";
    ROLE_EXISTS = "K0451", Some(409), "role-exists", "The role exists already";
    ROLES_NOT_EVERYWHERE = "K0452", Some(504), "roles-not-everywhere", "Roles changed here, not yet everywhere";
    // Features of later versions.
    NOT_THERE_YET = "K0501", Some(501), "not-there-yet", "Not there yet";
    CONDITIONAL_WRITE = "K0502", Some(501), "conditional-write", "No condition can be kept here";
    OPTION_NOT_THERE_YET = "K0504", Some(501), "option-not-there-yet", "This option is not there yet";
    MOVES_DATA = "K0505", Some(409), "moves-data", "The change moves data, and must be planned";
    ROLES_OFF = "K0550", Some(501), "roles-off", "This node has no roles";
    // Start-up, configuration, and the end of a node.
    CONFIG_UNKNOWN_KEY = "K0601", None, "config-unknown-key", "Unknown configuration key";
    CONFIG_BAD_VALUE = "K0602", None, "config-bad-value", "Bad configuration value";
    PORT_IN_USE = "K0603", None, "port-in-use", "The port is in use";
    DIRECTORY_LOCKED = "K0604", None, "directory-locked", "The data directory is in use";
    DIRECTORY_OF_ANOTHER_CLUSTER = "K0605", None, "directory-of-another-cluster", "The data directory belongs to another cluster";
    DIRECTORY_TOO_NEW = "K0606", None, "directory-too-new", "The data directory was written by a newer version";
    IDENTITY_DAMAGED = "K0607", None, "identity-damaged", "The node's identity is damaged";
    COMMIT_LOG_DAMAGED = "K0608", None, "commit-log-damaged", "The commit log is damaged";
    INSECURE_ADDRESS = "K0609", None, "insecure-address", "Refused to listen beyond this machine";
    DIRECTORY_UNUSABLE = "K0610", None, "directory-unusable", "The data directory cannot be used";
    CONFIG_UNREADABLE = "K0611", None, "config-unreadable", "The configuration file cannot be read";
    ADDRESS_UNUSABLE = "K0612", None, "address-unusable", "The address cannot be used";
    STATE_FILE_DAMAGED = "K0613", None, "state-file-damaged", "A state file is damaged";
    DISK_FAILED = "K0614", None, "disk-failed", "The disk failed while the node ran";
    PART_FAILED = "K0615", None, "part-failed", "A part of the node failed for good";
    TOO_FEW_FILES = "K0616", None, "too-few-files", "The process may open too few files";
    NODE_REMOVED = "K0617", None, "node-removed", "The node is no longer a member";
    CERTIFICATE_FILE = "K0618", None, "certificate-file", "A certificate file cannot be used";
    CERTIFICATE_EXPIRED = "K0619", None, "certificate-expired", "The certificate has expired";
    CERTIFICATE_NOT_YET_VALID = "K0620", None, "certificate-not-yet-valid", "The certificate is not valid yet";
    CERTIFICATE_NAME = "K0621", None, "certificate-name", "The certificate names another node or host";
    CERTIFICATE_AUTHORITY = "K0622", None, "certificate-authority", "The certificate is from another authority";
    KEY_MISMATCH = "K0623", None, "key-mismatch", "The key does not belong to the certificate";
    KEY_EXPOSED = "K0624", None, "key-exposed", "Other users can read the private key";
    CERTIFICATE_EXPIRES_SOON = "K0625", None, "certificate-expires-soon", "A certificate expires soon";
    AUTHORITY_REFUSED = "K0626", None, "authority-refused", "The certificate authority refuses the command";
    HANDSHAKE_FAILED = "K0627", None, "handshake-failed", "The TLS handshake was not finished";
    MANY_SSTABLES = "K0628", None, "many-sstables", "A shard has very many SSTables";
    MASTER_KEY_WRONG = "K0630", None, "master-key-wrong", "The master key does not open the data directory";
    MASTER_KEY_UNREADABLE = "K0631", None, "master-key-unreadable", "The master key cannot be read";
    ENCRYPTION_REFUSED = "K0632", None, "encryption-refused", "The node cannot be encrypted in this way";
    SHARD_WENT_BACK = "K0633", None, "shard-went-back", "A shard is older than its node";
    DIRECTORY_TOO_OLD = "K0634", None, "directory-too-old", "The data directory is of a cluster before 0.5.0";
    HOST_UNKNOWN = "K0640", None, "host-unknown", "A host name cannot be resolved";
    SEED_FOREIGN = "K0641", None, "seed-foreign", "A seed does not answer as a node";
    CLOCK_WENT_BACK = "K0642", None, "clock-went-back", "The clock is behind the last run";
    DIRECTORY_OF_ANOTHER_NODE = "K0643", None, "directory-of-another-node", "The data directory belongs to another node";
    LIMIT_TOO_LOW = "K0644", None, "limit-too-low", "A limit of memory or file size is too low";
    // Damage.
    RANGE_UNKNOWN = "K0701", Some(503), "range-unknown", "This range of data cannot be read";
    TABLE_DAMAGED = "K0702", None, "table-damaged", "A table cannot be opened";
    // Backups.
    BACKUP_NOT_FOUND = "K0750", None, "backup-not-found", "There is no such backup";
    STORE_DENIED = "K0751", None, "store-denied", "The store refuses access";
    STORE_FULL = "K0752", None, "store-full", "The store is full";
    STORE_SILENT = "K0753", None, "store-silent", "The store does not answer";
    BACKUP_PASSPHRASE = "K0754", None, "backup-passphrase", "The passphrase does not open the store";
    BACKUP_DAMAGED = "K0755", None, "backup-damaged", "An object of the backup is damaged";
    BACKUP_OBJECT_MISSING = "K0756", None, "backup-object-missing", "An object of the backup is missing";
    BACKUP_NEWER = "K0757", None, "backup-newer", "A newer version made the backup";
    BACKUP_RUNNING = "K0758", Some(409), "backup-running", "Another backup or restore is running";
    BACKUP_INCOMPLETE = "K0759", None, "backup-incomplete", "The backup may lack acknowledged writes";
    BACKUP_REFUSED = "K0760", Some(409), "backup-refused", "The cluster cannot do this now";
    BACKUP_FAILED = "K0761", Some(503), "backup-failed", "A node could not do its part of a backup or restore";
    RESTORE_UNFINISHED = "K0762", None, "restore-unfinished", "A restore is unfinished";
    NO_AUTO_SNAPSHOT = "K0763", Some(404), "no-auto-snapshot", "The table has no snapshot";
    FOREIGN_STORE = "K0764", Some(409), "foreign-store", "The store holds the backups of another cluster";
    NOT_RESTORABLE = "K0765", Some(409), "not-restorable", "That time cannot be restored";
    ARCHIVE_OFF = "K0766", Some(409), "archive-off", "The nodes log no writes for the archive";
    RESTORED_ROW_REFUSED = "K0767", Some(409), "restored-row-refused", "The table does not take a restored row";
    // Mistakes in this program.
    INTERNAL = "K0801", Some(500), "internal", "Internal error";
    // Files of import and export.
    RECORD_MALFORMED = "K0901", None, "record-malformed", "A record cannot be read";
    RECORD_WITHOUT_KEY = "K0902", None, "record-without-key", "A record has no key";
    RECORD_TOO_LARGE = "K0903", None, "record-too-large", "A record is too large";
    IMPORT_INTERRUPTED = "K0904", None, "import-interrupted", "The import was interrupted";
    IMPORT_GAVE_UP = "K0905", None, "import-gave-up", "The import gave up";
    READ_BACK_DIFFERS = "K0906", None, "read-back-differs", "What was read back is not what was imported";
    READ_BACK_INCOMPLETE = "K0907", None, "read-back-incomplete", "Not every node could be read back through";
    RECORD_UNFIT = "K0908", None, "record-unfit", "A record has no form in this format";
    EXPORT_SIBLINGS = "K0909", None, "export-siblings", "A key has too many siblings";
    FILE_UNUSABLE = "K0910", None, "file-unusable", "A file cannot be read or written";
    FILE_FORMAT = "K0911", None, "file-format", "What the file holds cannot be told";
    // The simulator.
    SCENARIO = "K0912", None, "scenario", "This cluster cannot be simulated";
    // `kula migrate`.
    MIGRATE_GAVE_UP = "K0920", None, "migrate-gave-up", "A cluster does not answer";
    MIGRATE_REFUSED = "K0921", None, "migrate-refused", "The keyspace cannot be copied as it is";
    MIGRATE_DIFFERS = "K0922", None, "migrate-differs", "The two clusters differ";
    MIGRATE_UNREAD = "K0923", None, "migrate-unread", "A part of a table cannot be read";
    // Commands on this machine, and its development clusters.
    NO_ANSWER = "K1001", None, "no-answer", "No node answers at this address";
    FOREIGN_ANSWER = "K1002", None, "foreign-answer", "Something else answers at this address";
    NO_CLUSTER = "K1003", None, "no-cluster", "There is no cluster in this directory";
    FOREIGN_DIRECTORY = "K1004", None, "foreign-directory", "The directory is not a cluster's";
    CLUSTER_BASE = "K1005", None, "cluster-base", "A cluster keeps its addresses";
    CLUSTER_BOUNDS = "K1006", None, "cluster-bounds", "The cluster cannot have this layout";
    KEY_RESERVED = "K1007", None, "key-reserved", "The cluster sets this key itself";
    NODE_PROCESS = "K1008", None, "node-process", "A node's process cannot be controlled";
    NODE_ENDED = "K1009", None, "node-ended", "A node ended while it started";
    NODE_NOT_RUNNING = "K1010", None, "node-not-running", "The node is not running";
    NODE_STILL_RUNNING = "K1011", None, "node-still-running", "A node did not end in time";
    WRONG_SCHEME = "K1012", Some(400), "wrong-scheme", "Only one side speaks TLS";
    RECORDING_UNREADABLE = "K1030", None, "recording-unreadable", "The file is not a recording of kula top";
    // Statements of CQL.
    STATEMENT_NAME = "K1201", None, "statement-name", "A statement names what is not there";
    STATEMENT_RULE = "K1202", None, "statement-rule", "A statement does not fit its table";
    STATEMENT_VALUE = "K1203", None, "statement-value", "A value does not fit its type";
    STATEMENT_FEATURE = "K1204", None, "statement-feature", "A part of CQL is not there yet";
    STATEMENT_TOO_LARGE = "K1205", None, "statement-too-large", "A statement asks for too much at once";
    STATEMENT_SYNTAX = "K1206", None, "statement-syntax", "A statement cannot be read";
    STATEMENT_UNPREPARED = "K1207", None, "statement-unprepared", "The statement must be prepared again";
    PAGING_STATE = "K1208", None, "paging-state", "The paging state is of another query";
    SYSTEM_TABLE = "K1209", None, "system-table", "A system table could not be created";
    STATEMENT_CANCELLED = "K1210", None, "statement-cancelled", "An operator has cancelled the statement";
    GUARDRAIL = "K1211", None, "guardrail", "A guardrail refuses the statement";
    STATEMENT_DEFINITION = "K1215", None, "statement-definition", "A definition cannot be made";
    STATEMENT_OPTION = "K1216", None, "statement-option", "An option of a keyspace or table is wrong";
    SYSTEM_KEYSPACE = "K1217", None, "system-keyspace", "A keyspace of the system cannot be changed";
    INDEX_BUILDING = "K1218", None, "index-building", "The index is still being built";
    // Tables with columns, outside of CQL.
    NEEDS_CQL = "K1220", Some(400), "needs-cql", "This needs CQL";
    RECORDS_UNLIKE_TABLE = "K1221", None, "records-unlike-table", "The records do not fit the table's columns";
}

impl Code {
    /// The first sentence of the page's "Why", for messages without an explanation of their own.
    pub fn why(&self) -> String {
        let (_, why) = self.page.split_once("\n## Why\n").unwrap_or_default();
        let paragraph = why.split("\n\n").next().unwrap_or_default().replace('\n', " ");
        let sentence = paragraph.split(". ").next().unwrap_or_default();
        sentence.trim_end_matches('.').replace('`', "")
    }
}

/// The code with this name, in upper or lower case, with or without the `K`.
pub fn find(name: &str) -> Option<&'static Code> {
    let digits = name.trim().trim_start_matches(['K', 'k']);
    ALL.iter().find(|code| code.code.strip_prefix('K') == Some(digits))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADINGS: [&str; 4] =
        ["\n## What happened\n", "\n## Why\n", "\n## What state things are in\n", "\n## What to do next\n"];

    #[test]
    fn every_code_has_a_full_page_that_says_the_same() {
        for code in ALL {
            let mut lines = code.page.lines();
            assert_eq!(lines.next(), Some(format!("# {}: {}", code.code, code.title).as_str()));
            if let Some(status) = code.status {
                let second = format!("HTTP {status}, type `urn:kula:problem:{}`.", code.slug);
                assert_eq!(lines.nth(1), Some(second.as_str()), "{}", code.code);
            }
            let places: Vec<_> = HEADINGS.iter().map(|heading| code.page.find(heading)).collect();
            assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{}: {places:?}", code.code);
            let count = code.page.lines().count();
            assert!((15..=30).contains(&count), "{} has {count} lines", code.code);
            assert!(code.page.lines().all(|line| line.chars().count() <= 120), "{}", code.code);
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test compares the table with the folder")]
    fn every_page_has_a_code() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/codes");
        let mut pages: Vec<String> = std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name.ends_with(".md"))
            .collect();
        pages.sort();
        assert_eq!(pages, ALL.iter().map(|code| format!("{}.md", code.code)).collect::<Vec<_>>());
    }

    /// Other members refuse an empty directory in the place of one that is a member's.
    #[test]
    fn no_page_advises_an_empty_directory() {
        // An empty directory is right for a new development cluster.
        for code in ALL.iter().filter(|code| code.code < "K1000") {
            let words = code.page.split_whitespace().collect::<Vec<_>>().join(" ");
            let (_, next) = words.split_once("## What to do next").unwrap();
            assert!(!next.contains("empty directory"), "{}", code.code);
        }
    }

    #[test]
    fn codes_and_slugs_are_unique_and_ordered() {
        assert!(ALL.windows(2).all(|pair| pair[0].code < pair[1].code));
        let mut slugs: Vec<_> = ALL.iter().map(|code| code.slug).collect();
        slugs.sort_unstable();
        slugs.dedup();
        assert_eq!(slugs.len(), ALL.len());
    }

    #[test]
    fn every_page_of_a_command_says_why_in_a_first_sentence() {
        assert_eq!(NODE_ENDED.why(), "It refused its configuration, its data directory or an address, or it failed");
        for code in ALL.iter().filter(|code| code.code > "K0600" && code.status.is_none()) {
            let why = code.why();
            assert!((10..=250).contains(&why.len()), "{}: {why:?}", code.code);
        }
    }

    #[test]
    fn a_code_is_found_however_it_is_typed() {
        for text in ["K0301", "k0301", " 0301 "] {
            assert_eq!(find(text), Some(&UNAVAILABLE));
        }
        for text in ["", "K", "K9999", "301", "K03010", "ключ"] {
            assert_eq!(find(text), None, "{text}");
        }
    }
}

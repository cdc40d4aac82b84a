//! Screens, keys, rates and recordings of `kula top`.

use super::{
    recording::Replay,
    render,
    sample::{Account, Counters, Rates, Sample},
    text::{Line, Size},
    view::View,
};
use crossterm::event::KeyCode;
use serde_json::json;
use std::{io::Cursor, path::Path, time::Duration};
use unicode_width::UnicodeWidthStr;

/// A cluster in which n2 is down, n3 has a task, and n5 hangs.
pub fn sample(nodes: u64) -> Sample {
    let rates =
        |n: u64| json!({ "reads_s": 100 * n, "writes_s": 80, "errors_s": n % 3, "p50_us": 400, "p99_us": 2_100 * n });
    let node = |n: u64| match n {
        2 => json!({ "name": "n2", "state": "down", "since_ms": 14_000, "is_silent": true }),
        5 => json!({ "name": "n5", "state": "up", "is_silent": true }),
        _ => json!({
            "name": format!("n{n}"), "dc": format!("dc{}", n / 60), "state": "up", "requests": rates(n), "load_bytes": n << 24,
            "hints": 600 * n, "hints_to": [{ "target": "n2", "count": 600 * n }],
            "tasks": if n == 3 { vec!["repair 62% 41 s left"] } else { vec![] },
            "mailboxes": [{ "path": "storage/shard/0", "depth": n, "in_s": 410.2, "busy": 0.12, "wait_us": { "p99": 90 * n } }],
        }),
    };
    let sample = json!({
        "format": 1, "time": "2027-01-31T12:00:00Z", "source": "http://10.0.0.1:7080", "verdict": "degraded",
        "sentence": "every key readable and writable at QUORUM; can lose 0 more nodes.  n2 down 14 s (seen by n1, n3)",
        "requests": rates(4), "history": [0, 200, 480, 300, 480], "nodes": (1..=nodes).map(node).collect::<Vec<_>>(),
    });
    serde_json::from_value(sample).unwrap()
}

pub fn shown(lines: &[Line]) -> String {
    lines.iter().map(|line| line.show(80, false)).collect::<Vec<_>>().join("\n")
}

/// The screen after these keys; `$` is End.
fn after(keys: &str, sample: &Sample, size: Size) -> Vec<Line> {
    let mut view = View::default();
    for key in keys.chars() {
        let key = match key {
            '\t' => KeyCode::Tab,
            '\n' => KeyCode::Enter,
            '$' => KeyCode::End,
            other => KeyCode::Char(other),
        };
        assert_eq!(view.press(key, sample), None);
    }
    render::screen("kula top", sample, &view, vec![render::keys(&view, false)], size)
}

#[test]
fn three_nodes_and_sixty_four_fit_the_screen_and_obey_keys() {
    let screen = |(nodes, keys)| {
        format!("== {nodes} nodes, keys {keys:?}\n{}", shown(&after(keys, &sample(nodes), Size::STANDARD)))
    };
    insta::assert_snapshot!([(3, ""), (64, "s"), (64, "ss/DC1\n"), (64, "\t\t\tr$")].map(screen).join("\n"));
}

#[test]
fn no_size_or_text_breaks_the_screen() {
    let mut sample = sample(6);
    (sample.sentence, sample.history) = ("\x1b[2J\n".repeat(40), vec![u64::MAX, 0]);
    sample.nodes[0].name = "宽\x1b".repeat(40);
    for size in (0..30).flat_map(|rows| [0, 1, 7, 40, 80, 300].map(|columns| Size { columns, rows })) {
        for keys in ["", "$", "\t\t\t$", "/q\n$"] {
            let lines: Vec<_> = after(keys, &sample, size).iter().map(|line| line.show(size.columns, false)).collect();
            assert_eq!(lines.len(), size.rows);
            assert!(
                lines.iter().all(|line| line.width() <= size.columns && !line.contains(char::is_control)),
                "{lines:?}"
            );
        }
    }
}

#[test]
fn rates_come_from_the_growth_of_counters_and_a_restart_has_none() {
    let counters = |fast: u32, slow: u32| {
        Counters::parse(&format!(
            "kula_requests_total{{operation=\"get\",outcome=\"ok\"}} {fast}\n\
             kula_requests_total{{operation=\"put\",outcome=\"timeout\"}} {slow}\n\
             kula_request_seconds_bucket{{le=\"0.001\",operation=\"get\"}} {fast}\n\
             kula_request_seconds_bucket{{le=\"+Inf\",operation=\"get\"}} {fast}\n\
             kula_request_seconds_bucket{{le=\"+Inf\",operation=\"put\"}} {slow}\n"
        ))
    };
    let since = |now: Counters| now.per_second(&counters(900, 5), Duration::from_secs(2)).map(|grown| grown.rates());
    let rates = Rates { reads_s: 80, writes_s: 20, errors_s: 20, p50_us: Some(625), p99_us: Some(1_000) };
    assert_eq!(since(counters(1_060, 45)), Some(rates));
    assert_eq!(since(counters(900, 5)), Some(Rates::default()));
    assert_eq!(since(counters(3, 0)), None);
}

#[test]
fn a_replay_moves_both_ways_ends_before_a_torn_line_and_refuses_other_files() {
    let replay = |text: &str| Replay::new(Path::new("f"), Cursor::new(text.to_owned()));
    let lines = [1, 2, 3, 4].map(|nodes| format!("{}\n", json!(sample(nodes)))).concat();
    let mut torn = replay(&lines[..lines.len() - 9]);
    for (step, nodes) in [(1, Some(1)), (60, Some(3)), (1, None), (-1, Some(2)), (-60, Some(1)), (1, Some(2))] {
        assert_eq!(torn.step(step).unwrap(), nodes.map(sample));
    }
    for text in ["", "text", "{}\n", "{\"format\":2}\n", &format!("{lines}?\n")] {
        assert_eq!(replay(text).step(9).unwrap_err().page().code, "K1030");
    }
}

#[test]
fn requests_that_coordinators_shed_are_errors() {
    let metrics = "kula_mailbox_shed_total{path=\"coordinator/0\"} 3\nkula_mailbox_shed_total{path=\"gossip\"} 5\n";
    assert_eq!(Counters::parse(metrics).rates(), Rates { errors_s: 3, ..Rates::default() });
}

#[test]
fn accounts_that_hold_or_refuse_are_named() {
    let registry = kula_actor::Registry::new();
    registry.set_buffer_bytes(3 << 20);
    let reads = &registry.memory().reads;
    let _held = reads.take(2 << 20).unwrap();
    assert!(reads.take(2 << 20).is_err());
    let mut sample = sample(1);
    sample.nodes[0].accounts = Account::parse(&registry.render_metrics());
    let page = shown(&render::page(&sample, 80));
    let row = page.lines().find(|line| line.contains("storage/reads")).unwrap().split_whitespace().collect::<Vec<_>>();
    assert_eq!(row, ["storage/reads", "n1", "2.0", "MiB", "4.0", "MiB", "50%", "1"]);
    assert!(!page.contains("cql/pages"), "{page}");
}

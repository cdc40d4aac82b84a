//! The reference of settings, from the table of configuration keys.

use super::{assert_current, code, head, row};
use kula_node::config::keys::{KEYS, Key, Kind, RENAMED};

const INTRODUCTION: &str = "# Settings

A node reads its settings when it starts, and refuses an unknown one. A flag overrides the environment, which overrides
the file. [`kula config set`](../operate/incidents.md#changing-a-setting) overrides all three on running nodes, for the settings that are marked *live*.

| Source | Example for `node.rack` |
|---|---|
| Flag | `kula node --set node.rack=b` |
| Environment | `KULA_NODE_RACK=b`: the name in upper case, with `_` for each dot |
| TOML file, given with `--config` | `rack = \"b\"` in the section `[node]` |

Bytes may have a unit, as in `\"256MiB\"`. Lists are arrays in the file and separated by commas elsewhere. `kula config check` validates the settings, and
`kula config show --origin` prints each value with its source. The [glossary](glossary.md) explains Kula's terms.
";

fn section(key: &Key) -> &'static str {
    key.name.split_once('.').map_or("Top level", |(section, _)| section)
}

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for keys in KEYS.chunk_by(|one, next| section(one) == section(next)) {
        page += &format!("\n## {}\n{}", section(&keys[0]), head(&["Setting", "Type", "Default", "Meaning"]));
        for key in keys {
            let kind = match key.kind {
                Kind::Text => "string",
                Kind::Number => "number",
                Kind::Boolean => "boolean",
                Kind::List => "list",
            };
            let kind = &format!("{kind}{}", if kula_node::config::is_changeable(key.name) { ", live" } else { "" });
            page += &row(&[&code(key.name), kind, &code(key.default), key.about]);
        }
    }
    page += "\n## Former names\n\nA former name sets its successor, and the node logs a note about it.\n";
    page += &head(&["Former name", "Successor"]);
    page.extend(RENAMED.iter().map(|renamed| row(&[&code(renamed.former), &code(renamed.name)])));
    assert_current("settings", &page);
}

//! The node's own code uses no type or method that a module `released` defines (`CONTRIBUTING.md`).
//!
//! A type is known by its paths, through all re-exports. A method is known only by its name, so one that shares the name
//! with another method is found only by the message that it takes.

use super::{
    Fault, Source,
    tokens::{Token, WrittenPath, starts_with, take, take_item, take_paths, tokens_of},
};
use std::collections::{BTreeMap, BTreeSet};

/// The crates that depend on `extension` to run added actors. All others that do so are added actors or tests.
const HOSTS: [&str; 2] = ["http", "node"];

/// The names in one source, outside its tests.
#[derive(Default)]
struct Module<'a> {
    file: &'a str,
    /// Such as `kula_catalog::actor`.
    path: String,
    test_modules: Vec<String>,
    public_types: Vec<&'a str>,
    public_methods: Vec<&'a str>,
    private_methods: Vec<&'a str>,
    exports: Vec<WrittenPath<'a>>,
    imports: Vec<WrittenPath<'a>>,
    mentions: Vec<WrittenPath<'a>>,
    calls: Vec<Token<'a>>,
}

impl<'a> Module<'a> {
    fn of(source: &'a Source) -> Option<Module<'a>> {
        let (krate, file) = source.name.strip_prefix("crates/")?.strip_suffix(".rs")?.split_once("/src/")?;
        let below = file.split('/').filter(|part| !["lib", "main", "mod"].contains(part));
        let path = below.fold(format!("kula_{}", krate.replace('-', "_")), |path, part| path + "::" + part);
        let (mut module, tokens) = (Module { file: &source.name, path, ..Module::default() }, tokens_of(&source.text));
        let mut rest = &tokens[..];
        while !rest.is_empty() {
            module.take_next(&mut rest);
        }
        Some(module)
    }

    fn take_next(&mut self, rest: &mut &[Token<'a>]) {
        if take(rest, &["#", "[", "cfg", "(", "test", ")", "]"]) {
            if let [.., Token { text: "mod", .. }, name, _] = take_item(rest) {
                self.test_modules.push(format!("{}::{}::", self.path, name.text));
            }
            return;
        }
        let is_public = take(rest, &["pub"]);
        while take(rest, &["async"]) || take(rest, &["const"]) {}
        match **rest {
            [Token { text: "use", .. }, ..] => {
                take(rest, &["use"]);
                let paths = if is_public { &mut self.exports } else { &mut self.imports };
                return paths.extend(take_paths(rest, Vec::new()));
            }
            [_, Token { text: "::", .. }, ..] => return self.mentions.extend(take_paths(rest, Vec::new())),
            [Token { text: "struct" | "enum", .. }, name, ..] if is_public => self.public_types.push(name.text),
            [Token { text: "fn", .. }, name, ..] if has_receiver(rest) => {
                let methods = if is_public { &mut self.public_methods } else { &mut self.private_methods };
                methods.push(name.text);
            }
            [Token { text: ".", .. }, name, ..] if starts_with(&rest[2..], &["("]) => self.calls.push(name),
            _ => {}
        }
        rest.split_off_first();
    }

    fn krate(&self) -> &str {
        self.path.split("::").next().unwrap_or_default()
    }

    fn is_released(&self) -> bool {
        self.path.split("::").any(|part| part == "released")
    }

    /// The path from its crate's name on, up to the first name of a type.
    fn absolute(&self, written: &WrittenPath<'_>) -> String {
        let import = self.imports.iter().find(|import| written.segments.first() == Some(&import.name));
        let prefix = import.map_or(&[][..], |import| &import.segments);
        let mut path = Vec::from_iter(self.path.split("::"));
        for segment in prefix.iter().chain(&written.segments[usize::from(import.is_some())..]) {
            match *segment {
                "crate" => path.truncate(1),
                "super" => _ = path.pop(),
                krate if krate.starts_with("kula_") => path = vec![krate],
                name => path.push(name),
            }
            if segment.starts_with(char::is_uppercase) {
                break;
            }
        }
        path.join("::")
    }

    /// The names under which a path brings some of `types` into this module.
    fn names_of(&self, written: &WrittenPath<'_>, types: &BTreeSet<String>) -> Vec<String> {
        let path = self.absolute(written);
        let Some(module) = path.strip_suffix('*') else {
            return Vec::from_iter(types.contains(&path).then(|| written.name.to_owned()));
        };
        let below = types.iter().filter_map(|path| path.strip_prefix(module));
        below.filter(|name| !name.contains("::")).map(String::from).collect()
    }
}

fn has_receiver(function: &[Token<'_>]) -> bool {
    function.iter().take_while(|token| !matches!(token.text, "{" | ";")).any(|token| token.text == "self")
}

fn modules_of_node(sources: &[Source]) -> Vec<Module<'_>> {
    let users = sources.iter().filter(|it| it.name.ends_with("/Cargo.toml") && it.text.contains("\nkula-extension"));
    let users = users.filter_map(|manifest| manifest.name.strip_prefix("crates/")?.strip_suffix("/Cargo.toml"));
    let outside = Vec::from_iter(users.filter(|krate| !HOSTS.contains(krate)).chain(["sim"]));
    let is_inside = |source: &&Source| source.name.split('/').nth(1).is_some_and(|krate| !outside.contains(&krate));
    let mut modules = Vec::from_iter(sources.iter().filter(is_inside).filter_map(Module::of));
    let tests = Vec::from_iter(modules.iter().flat_map(|module| module.test_modules.clone()));
    modules.retain(|module| !tests.iter().any(|test| format!("{}::", module.path).starts_with(test)));
    modules
}

/// The sources of the node's own code, without modules of tests.
pub fn files_of_node(sources: &[Source]) -> BTreeSet<&str> {
    modules_of_node(sources).iter().map(|module| module.file).collect()
}

/// All paths of the types that the modules `released` define.
fn released_types(modules: &[Module<'_>]) -> BTreeSet<String> {
    let mut types = BTreeSet::new();
    loop {
        let known = types.len();
        for module in modules {
            let mut names = Vec::from_iter(module.exports.iter().flat_map(|export| module.names_of(export, &types)));
            names.extend(module.public_types.iter().filter(|_| module.is_released()).map(ToString::to_string));
            types.extend(names.iter().map(|name| format!("{}::{name}", module.path)));
        }
        if types.len() == known {
            return types;
        }
    }
}

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let modules = modules_of_node(sources);
    let types = released_types(&modules);
    let (released, inner): (Vec<_>, Vec<_>) = modules.iter().partition(|module| module.is_released());
    let mut methods = BTreeSet::from_iter(released.iter().flat_map(|module| &module.public_methods));
    inner.iter().flat_map(|module| &module.public_methods).for_each(|name| _ = methods.remove(name));
    for module in &inner {
        let is_own = |name| inner.iter().any(|it| it.krate() == module.krate() && it.private_methods.contains(&name));
        let calls = module.calls.iter().filter(|call| methods.contains(&call.text) && !is_own(call.text));
        let paths = module.imports.iter().chain(&module.mentions).filter(|it| !module.names_of(it, &types).is_empty());
        let uses = paths.map(|it| (module.absolute(it), it.line)).chain(calls.map(|it| (it.text.to_owned(), it.line)));
        for (name, line) in BTreeMap::from_iter(uses.rev()) {
            let what = format!("{name} is kept for programs of earlier releases; the node uses the inner request");
            faults.push(Fault { file: module.file.into(), line, what });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines_at_fault(file: &str, text: &str) -> Vec<usize> {
        let files = [
            (
                "a/src/actor/released.rs",
                "pub struct Get; impl A { pub async fn get_old(&self) {} pub fn get(&self) {} }",
            ),
            ("a/src/lib.rs", "pub use actor::released::*; #[cfg(test)] mod scripts; impl B { pub fn get(&self) {} }"),
            ("b/src/lib.rs", "pub use kula_a::Get as Fetch;"),
            ("added/Cargo.toml", "[dependencies]\nkula-extension.workspace = true"),
            ("node/Cargo.toml", "[dependencies]\nkula-extension.workspace = true"),
            (file, text),
        ];
        let mut faults = Vec::new();
        check(&files.map(|(name, text)| Source { name: format!("crates/{name}"), text: text.into() }), &mut faults);
        faults.iter().map(|fault| fault.line).collect()
    }

    #[test]
    fn a_released_message_or_method_is_found_however_the_node_names_it() {
        for (file, text) in [
            ("node/src/x.rs", "use kula_a::{inner::{self, Put},\n Get as Old};"),
            ("node/src/x.rs", "fn f() { g('\"', \"\\\"\");\n kula_b::Fetch::new() }"),
            ("node/src/x.rs", "\nuse kula_a::*;"),
            ("node/src/x.rs", "#[cfg(test)] mod tests { fn f() {} }\n fn f() { a.get_old() }"),
            ("a/src/machine.rs", "\nuse crate::Get;"),
            ("a/src/actor/mod.rs", "\nimpl Handler<released::Get> for A {}"),
            ("a/src/actor/x.rs", "use super::released;\n fn f(_: released::Get) {}"),
        ] {
            assert_eq!(lines_at_fault(file, text), [2], "{text}");
        }
    }

    #[test]
    fn tests_added_actors_other_edges_and_namesakes_pass() {
        let old = "fn f() { a.get_old(kula_a::Get) }";
        for file in ["a/tests/x.rs", "a/src/scripts/x.rs", "added/src/x.rs", "b/src/released.rs"] {
            assert_eq!(lines_at_fault(file, old), [0; 0], "{file}");
        }
        let namesakes = "use kula_c::Get; fn f() { b.get(kula_a::Command::Get, kula_a::inner::Get) }".to_owned();
        for text in [format!("#[cfg(test)] mod tests {{ {old} }}"), format!("// {old}"), format!("{old:?}"), namesakes]
        {
            assert_eq!(lines_at_fault("node/src/x.rs", &text), [0; 0], "{text}");
        }
    }
}

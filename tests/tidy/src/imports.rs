//! Which file of a crate names items of which other file. Re-exports are followed to the definition. Tests do not count, and
//! neither do calls of methods, which name no file.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use syn::{Item, UseTree, Visibility};

type Segments = Vec<String>;

/// For each module, such as `assessments/health`, the modules that it uses. The crate's root is the empty text.
pub type Imports = BTreeMap<String, BTreeSet<String>>;

/// Re-exports in a row.
const HOPS_MAX: usize = 16;

#[derive(Default)]
struct Module {
    /// What each imported name stands for.
    imported: BTreeMap<String, Segments>,
    functions: BTreeSet<String>,
    named: BTreeSet<Segments>,
}

/// `read` gives the text of a file below `src`.
pub fn of_crate(read: &dyn Fn(&str) -> Option<String>) -> Imports {
    let (mut modules, mut queue) = (BTreeMap::new(), vec![Segments::new()]);
    while let Some(path) = queue.pop() {
        let name = path.join("/");
        let files = if path.is_empty() {
            ["lib.rs".into(), "main.rs".into()]
        } else {
            [format!("{name}.rs"), format!("{name}/mod.rs")]
        };
        let text = files.iter().find_map(|file| read(file)).unwrap_or_else(|| panic!("none of {files:?} is there"));
        let (module, children) = parse(&text);
        queue.extend(children.into_iter().map(|child| [path.clone(), vec![child]].concat()));
        modules.insert(path, module);
    }
    let used = |(path, module): (&Segments, &Module)| {
        let homes = module.named.iter().filter_map(|named| home(&modules, path.clone(), named.clone()));
        (path.join("/"), homes.filter(|home| home != path).map(|home| home.join("/")).collect())
    };
    modules.iter().map(used).collect()
}

/// The imports between the siblings of each directory. A folder is one node, such as `assessments/`, and stands for all files in it.
/// Inside a folder, its `mod.rs` is a sibling of the other files, and has the folder's name without the slash.
pub fn between_siblings(imports: &Imports) -> Imports {
    let node = |path: &[&str], depth: usize| {
        let name = path[..path.len().min(depth + 1)].join("/");
        let folder = format!("{name}/");
        if depth < path.len() && imports.keys().any(|module| module.starts_with(&folder)) { folder } else { name }
    };
    let mut siblings = Imports::new();
    for (module, used) in imports {
        for other in used {
            let [from, to] = [module, other].map(|path| path.split_terminator('/').collect::<Vec<_>>());
            let depth = from.iter().zip(&to).take_while(|(from, to)| from == to).count();
            siblings.entry(node(&from, depth)).or_default().insert(node(&to, depth));
            siblings.entry(node(&to, depth)).or_default();
        }
    }
    siblings
}

/// The shortest circle through a module, if there is one.
pub fn circle<'a>(imports: &'a Imports, module: &'a str) -> Option<Vec<&'a str>> {
    let (mut ways, mut seen) = (VecDeque::from([vec![module]]), BTreeSet::new());
    while let Some(way) = ways.pop_front() {
        for next in imports[*way.last()?].iter().filter(|next| seen.insert(*next)) {
            let longer = [&way[..], &[next]].concat();
            if next == module {
                return Some(longer);
            }
            ways.push_back(longer);
        }
    }
    None
}

/// Also returns the modules that have files of their own.
fn parse(text: &str) -> (Module, Vec<String>) {
    let (mut module, mut children) = (Module::default(), Vec::new());
    for item in syn::parse_file(text).expect("the file is Rust").items {
        let tokens = item.to_token_stream();
        let is_for_tests = |tree| matches!(tree, TokenTree::Group(group) if group.stream().to_string().replace(' ', "") == "cfg(test)");
        match item {
            _ if tokens.clone().into_iter().any(is_for_tests) => {}
            // Its file belongs to the tests of another crate.
            Item::Mod(child) if child.attrs.iter().any(|attribute| attribute.path().is_ident("path")) => {}
            Item::Mod(child) if child.content.is_none() => children.push(child.ident.to_string()),
            // An inline module counts as part of its file, so its `super` is the file itself.
            Item::Mod(_) => {
                let mut found = BTreeSet::new();
                paths(tokens, &mut found);
                let from_file = |path: &Segments| path.strip_prefix(&["super".to_string()]).unwrap_or(path).to_vec();
                module.named.extend(found.iter().map(from_file));
            }
            Item::Use(import) => {
                let leaves = leaves(&import.tree, &[]);
                if matches!(import.vis, Visibility::Inherited) {
                    module.named.extend(leaves.iter().map(|(_, path)| path.clone()));
                }
                module.imported.extend(leaves);
            }
            other => {
                if let Item::Fn(function) = other {
                    module.functions.insert(function.sig.ident.to_string());
                }
                paths(tokens, &mut module.named);
            }
        }
    }
    (module, children)
}

fn leaves(tree: &UseTree, before: &[String]) -> Vec<(String, Segments)> {
    let with = |last: &dyn ToString| [before, &[last.to_string()]].concat();
    match tree {
        UseTree::Path(path) => leaves(&path.tree, &with(&path.ident)),
        UseTree::Name(name) if name.ident == "self" => vec![(before[before.len() - 1].clone(), before.to_vec())],
        UseTree::Name(name) => vec![(name.ident.to_string(), with(&name.ident))],
        UseTree::Rename(name) => vec![(name.rename.to_string(), with(&name.ident))],
        UseTree::Glob(_) => vec![(String::new(), with(&"*"))],
        UseTree::Group(group) => group.items.iter().flat_map(|tree| leaves(tree, before)).collect(),
    }
}

/// Reads tokens, so that paths within macros count too.
fn paths(tokens: TokenStream, found: &mut BTreeSet<Segments>) {
    let (mut path, mut colons) = (Segments::new(), 0);
    for tree in tokens {
        match tree {
            TokenTree::Punct(mark) if mark.as_char() == ':' => {
                colons += 1;
                continue;
            }
            TokenTree::Ident(name) if colons == 2 => path.push(name.to_string()),
            TokenTree::Ident(name) => path = vec![name.to_string()],
            TokenTree::Group(group) => {
                // A `use` with braces within a function.
                path = if colons == 2 { [path, vec!["*".into()]].concat() } else { Segments::new() };
                paths(group.stream(), found);
            }
            _ => path.clear(),
        }
        found.insert(path.clone());
        colons = 0;
    }
}

/// The module that defines an item. `None` for an item of another crate, and for a path that ends at a module.
fn home(modules: &BTreeMap<Segments, Module>, mut at: Segments, path: Segments) -> Option<Segments> {
    let (mut path, mut is_ours, mut hops) = (VecDeque::from(path), false, 0);
    loop {
        let (name, module) = (path.pop_front()?, &modules[&at]);
        let child = [&at[..], std::slice::from_ref(&name)].concat();
        match name.as_str() {
            "crate" => at.clear(),
            "super" => drop(at.pop()),
            "self" => {}
            _ if path.is_empty() && module.functions.contains(&name) => return Some(at),
            _ if modules.contains_key(&child) => at = child,
            _ => {
                let Some(imported) = module.imported.get(&name).filter(|_| hops < HOPS_MAX) else {
                    return is_ours.then_some(at);
                };
                (path, is_ours, hops) = (imported.iter().cloned().chain(path).collect(), false, hops + 1);
                continue;
            }
        }
        is_ours = true;
    }
}

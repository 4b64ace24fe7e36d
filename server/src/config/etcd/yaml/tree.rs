//! The first document of a YAML text, read as etcd does: a repeated key replaces the earlier one, and `<<` merges
//! other mappings.

use std::collections::BTreeMap;

use yaml_rust2::parser::Parser;
use yaml_rust2::scanner::TScalarStyle;
use yaml_rust2::{Event, ScanError, Yaml};

/// Place of a node in its tree. An alias shares the place, so it cannot multiply the size.
pub(super) type Place = usize;

#[derive(Debug)]
pub(super) enum Node {
    /// A null is empty.
    Scalar(String),
    List(Vec<Place>),
    /// Keys and values in turn.
    Mapping(Vec<Place>),
}

/// All nodes. The first is the root.
#[derive(Debug)]
pub(super) struct Tree(Vec<Node>);

impl Tree {
    pub(super) fn parse(text: &str) -> Result<Tree, ScanError> {
        Tree::parse_with_comments(text.to_owned())
            .or_else(|error| Tree::parse_with_comments(repaired(text)).map_err(|_| error))
    }

    /// etcd also reads a comment that follows a closing quote or bracket without a space. The parser finds each.
    fn parse_with_comments(mut text: String) -> Result<Tree, ScanError> {
        loop {
            let error = match Tree::parse_strictly(&text) {
                Ok(tree) => return Ok(tree),
                Err(error) => error,
            };
            let lines = text
                .split_inclusive('\n')
                .take(error.marker().line().saturating_sub(1));
            let line: usize = lines.map(str::len).sum();
            match text[line..].char_indices().nth(error.marker().col()) {
                Some((at, '#')) if !text[..line + at].ends_with(char::is_whitespace) => {
                    text.insert(line + at, ' ')
                }
                Some(_) | None => return Err(error),
            }
        }
    }

    fn parse_strictly(text: &str) -> Result<Tree, ScanError> {
        let mut parser = Parser::new_from_str(text);
        let (mut nodes, mut open, mut anchors) = (Vec::new(), Vec::<Place>::new(), BTreeMap::new());
        loop {
            let (event, marker) = parser.next_token()?;
            let (node, anchor) = match event {
                Event::DocumentEnd | Event::StreamEnd => return Ok(Tree(nodes)),
                Event::Scalar(text, TScalarStyle::Plain, anchor, None) => (Node::Scalar(plain(text)), anchor),
                Event::Scalar(text, _, anchor, _) => (Node::Scalar(text), anchor),
                Event::SequenceStart(anchor, _) => (Node::List(Vec::new()), anchor),
                Event::MappingStart(anchor, _) => (Node::Mapping(Vec::new()), anchor),
                Event::SequenceEnd | Event::MappingEnd => {
                    open.pop();
                    continue;
                }
                Event::Alias(anchor) => {
                    let place = anchors.get(&anchor).filter(|place| !open.contains(place));
                    let place = place.ok_or_else(|| ScanError::new(marker, "an anchor contains itself"))?;
                    append(&mut nodes, &open, *place);
                    continue;
                }
                Event::Nothing | Event::StreamStart | Event::DocumentStart => continue,
            };
            let place = nodes.len();
            anchors.insert(anchor, place);
            append(&mut nodes, &open, place);
            if !matches!(node, Node::Scalar(_)) {
                open.push(place);
            }
            nodes.push(node);
        }
    }

    /// The entries of a mapping or a null, sorted by key; `None`: the node is neither.
    pub(super) fn entries(&self, place: Place) -> Option<BTreeMap<&str, Place>> {
        match self.0.get(place) {
            Some(Node::Mapping(_)) | None => {}
            Some(Node::Scalar(text)) if text.is_empty() => {}
            Some(_) => return None,
        }
        // The last value of a key counts, so this goes backwards, and a mapping needs only its first visit.
        let (mut entries, mut is_visited) = (BTreeMap::new(), vec![false; self.0.len() + 1]);
        let mut waiting = vec![("<<", place)];
        while let Some((key, place)) = waiting.pop() {
            if key != "<<" {
                entries.entry(key).or_insert(place);
            } else if !std::mem::replace(&mut is_visited[place], true) {
                match self.0.get(place) {
                    Some(Node::Mapping(items)) => {
                        let pairs = items.chunks_exact(2);
                        waiting.extend(pairs.filter_map(|pair| Some((self.scalar(pair[0])?, pair[1]))));
                    }
                    Some(Node::List(items)) => waiting.extend(items.iter().rev().map(|item| ("<<", *item))),
                    Some(Node::Scalar(_)) | None => {}
                }
            }
        }
        Some(entries)
    }

    /// A single value, or a list of them, in the syntax of a flag.
    pub(super) fn text(&self, place: Place) -> Option<String> {
        match &self.0[place] {
            Node::Scalar(text) => Some(text.clone()),
            Node::List(items) => {
                let items: Option<Vec<_>> = items.iter().map(|item| self.scalar(*item)).collect();
                items.map(|items| items.join(","))
            }
            Node::Mapping(_) => None,
        }
    }

    fn scalar(&self, place: Place) -> Option<&str> {
        match &self.0[place] {
            Node::Scalar(text) => Some(text),
            Node::List(_) | Node::Mapping(_) => None,
        }
    }
}

/// Adds a node to the innermost open collection.
fn append(nodes: &mut [Node], open: &[Place], place: Place) {
    if let Some(Node::List(items) | Node::Mapping(items)) = open.last().map(|parent| &mut nodes[*parent]) {
        items.push(place);
    }
}

/// The text of a scalar without quotes.
fn plain(text: String) -> String {
    match Yaml::from_str(&text) {
        Yaml::Integer(number) => number.to_string(),
        _ if ["~", "null", "Null", "NULL"].contains(&&*text) => String::new(),
        _ => text,
    }
}

/// Corrects what YAML 1.2 forbids and etcd reads: a tab after a colon, and lines without indentation that continue
/// a value in brackets or quotes.
fn repaired(text: &str) -> String {
    let mut repaired = String::new();
    // The indentation of the line with an unfinished value, and the character that ends the value.
    let mut unfinished: Option<(usize, char)> = None;
    for line in text.replace(":\t", ": ").lines() {
        match unfinished {
            Some((indentation, end)) => {
                repaired.push_str(&" ".repeat(indentation + 1));
                unfinished = unfinished.filter(|_| !line.contains(end));
            }
            None if line.trim_start().starts_with('#') => {}
            None => {
                let value = line.split_once(": ").map_or("", |(_, value)| value.trim_start());
                let ends = [('[', ']'), ('{', '}'), ('"', '"'), ('\'', '\'')];
                let end = ends.into_iter().find(|(begin, end)| {
                    value
                        .strip_prefix(*begin)
                        .is_some_and(|rest| !rest.contains(*end))
                });
                unfinished = end.map(|(_, end)| ((line.len() - line.trim_start().len()).min(80), end));
            }
        }
        repaired.extend([line, "\n"]);
    }
    repaired
}

//! Runs the examples of README.md and docs/reference/http-api.md, and compares the answers with the printed ones.

use std::fs;
use std::io::Read;
use std::path::Path;

use raftkv_harness::{Cluster, agent, ok};
use ureq::http::Request;

use crate::start_nodes;

/// A command of a page with its printed answer.
struct Example {
    command: String,
    printed: String,
}

/// The examples in the `console` blocks of a page.
fn examples(page: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    for block in page.split("```console\n").skip(1) {
        for line in block.split("```").next().unwrap_or_default().lines() {
            match (line.strip_prefix("$ "), examples.last_mut()) {
                (Some(command), _) => examples.push(Example {
                    command: command.to_owned(),
                    printed: String::new(),
                }),
                // The command continues inside quotes.
                (None, Some(last)) if last.command.matches('\'').count() % 2 == 1 => last.command += line,
                (None, Some(last)) => last.printed += &format!("{line}\n"),
                (None, None) => panic!("a block begins without a command: {line}"),
            }
        }
    }
    examples
}

/// Splits a command into words like a shell, with `'` as the only quotes.
fn words(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (number, part) in command.split('\'').enumerate() {
        let is_quoted = number % 2 == 1;
        let mut pieces = part.split(' ');
        let first = if is_quoted {
            part
        } else {
            pieces.next().unwrap_or_default()
        };
        words.last_mut().expect("never empty").push_str(first);
        if !is_quoted {
            words.extend(pieces.map(str::to_owned));
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Sends the request of a `curl` command. Reads as much of the answer as is printed, or all of it.
fn answer(cluster: &Cluster, example: &Example) -> String {
    let words = words(&example.command);
    let (mut method, mut url, mut body, mut request) = ("GET", String::new(), "", Request::builder());
    let mut words = words.iter().map(String::as_str);
    assert_eq!(words.next(), Some("curl"), "{}", example.command);
    while let Some(word) = words.next() {
        let mut value = || words.next().unwrap_or_else(|| panic!("{word} has no value"));
        match word {
            "-N" => {}
            "-X" => method = value(),
            "-d" => {
                body = value();
                method = "POST";
                request = request.header("Content-Type", "application/x-www-form-urlencoded");
            }
            "-H" => {
                let (name, value) = value().split_once(": ").expect("a header field");
                request = request.header(name, value);
            }
            address => {
                let (port, path) = address["localhost:808".len()..].split_at(1);
                url = cluster.url(port.parse().expect("a node's port"), path);
            }
        }
    }
    let request = request.method(method).uri(url);
    let answer = match body {
        "" => agent().run(request.body(()).expect("a request")),
        body => agent().run(request.body(body).expect("a request")),
    };
    let mut text = String::new();
    let mut reader = answer.expect("an answer").into_body().into_reader();
    if example.command.contains("/v1/watch") {
        // The stream has no end.
        let events = example.printed.matches("event: ").count();
        while text.matches("\n\n").count() < events {
            let mut byte = [0];
            reader.read_exact(&mut byte).expect("more of the stream");
            text.push(char::from(byte[0]));
        }
        return text.trim_end().to_owned() + "\n";
    }
    reader.read_to_string(&mut text).expect("text");
    text
}

/// Removes the parts that differ between clusters: the history epoch in ids of events, and cursors, which
/// contain it.
fn comparable(text: &str) -> String {
    let line = |line: &str| match (line.split_once("\"cursor\":\""), line.strip_prefix("id: ")) {
        (Some((before, cursor)), _) => format!("{before}{}\n", cursor.split_once('"').expect("its end").1),
        (None, Some(id)) => format!("id: {}\n", id.split_once('.').expect("an epoch").1),
        (None, None) => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}

/// The page is read when the test runs, so that a change of it compiles nothing.
fn check(path: &str, nodes: usize) {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(workspace.join(path)).expect("a page");
    let cluster = start_nodes(nodes);
    let examples = examples(&page);
    assert!(examples.len() >= 4, "the page has lost its examples");
    for example in &examples {
        let words = words(&example.command);
        let reported = match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["kvctl", arguments @ ..] => ok(cluster.kvctl().run(arguments)),
            _ => answer(&cluster, example),
        };
        assert_eq!(
            comparable(&reported),
            comparable(&example.printed),
            "{}",
            example.command
        );
    }
}

#[test]
fn the_readme_prints_what_is_answered() {
    check("README.md", 3);
}

#[test]
fn the_page_about_http_prints_what_is_answered() {
    check("docs/reference/http-api.md", 1);
}

use super::*;

const LAYOUT: HelpLayout = HelpLayout {
    groups: &[("Keys", "get"), ("Other", "copy")],
    common_flags: &[("p copy", "from")],
};

fn program() -> Command {
    let flag = |name: &'static str, help: &str| Arg::new(name).long(name).help(help.to_owned());
    let long = format!("Source. {}", "It is read once. ".repeat(2) + &"x".repeat(WIDTH));
    let copy = Command::new("copy").about("Copy keys");
    Command::new("p")
        .about("A program")
        .arg(flag("server", "Address").global(true))
        .subcommand(
            Command::new("get")
                .about("Read a key")
                .arg(flag("limit", "Keys").default_value("7")),
        )
        .subcommand(copy.args([flag("from", &long), flag("rare", "Seldom")]))
}

fn help(line: &str) -> String {
    let line: Vec<OsString> = line.split(' ').map(Into::into).collect();
    let error = program().try_get_matches_from(&line).expect_err("help");
    LAYOUT.apply(error, &program(), &line).to_string()
}

#[test]
fn a_summary_has_one_line_for_each_common_flag() {
    assert_eq!(
        help("p copy -h").trim_end(),
        "Copy keys\n\nUsage: p copy [OPTIONS]\n\n\
         Options:\n  --from <from>  Source. It is read once. It is read once\n\n\
         --help shows the details, all flags and the global options."
    );
    assert!(help("p get -h").contains("  --limit <limit>  Keys [default: 7]\n"));
    assert!(help("p -h").contains("Commands:\n  Keys   get\n  Other  copy\n"));
}

#[test]
fn the_long_help_is_complete_and_has_the_groups() {
    for line in ["p copy --help", "p help copy", "p copy --help -h"] {
        let help = help(line);
        assert!(
            help.contains("--rare") && help.contains("--server") && help.contains("xxx"),
            "{help}"
        );
    }
    for line in ["p --help", "p help"] {
        let help = help(line);
        assert!(
            help.contains("Keys:\n  get   Read a key\n\nOther:\n  copy  Copy keys\n"),
            "{help}"
        );
        assert!(help.contains("--server") && !help.contains("Commands:"), "{help}");
    }
    assert!(help("p get --wrong -h").contains("unexpected argument"));
}

#[test]
fn a_text_ends_at_the_best_place_that_fits() {
    for (text, expected) in [
        ("Short.", "Short"),
        ("One. Two: a, b. Three is long", "One. Two: a, b"),
        ("One. Two: far too long for it", "One"),
        ("Time, such as 5s, or more than that", "Time"),
        ("Keys, values, and all the rest", "Keys, values"),
        ("No place to end this text at", "No place to end this text at"),
    ] {
        assert_eq!(shortened(text, 16), expected);
    }
}

#[test]
fn each_kind_of_fault_is_reported() {
    assert_eq!(LAYOUT.faults(&program()), Vec::<String>::new());
    let flags = "a b c d e f g h i j k l m"
        .split(' ')
        .map(|name| Arg::new(name).long(name));
    let program = program().subcommand(Command::new("new").about("x".repeat(WIDTH + 1)).args(flags));
    let layout = HelpLayout {
        groups: &[("Keys", "get copy gone"), ("Other", "copy")],
        common_flags: &[("p copy", "form"), ("p old", "")],
    };
    let faults = layout.faults(&program).join("\n");
    for fault in [
        "new: put the command into exactly one group",
        "copy: put the command into exactly one group",
        "gone: a group lists",
        "p new: begin the text with a shorter sentence",
        "p new: the summary is too long",
        "p copy: there is no flag --form",
        "p old: there is no such command",
    ] {
        assert!(faults.contains(fault), "{fault}: {faults}");
    }
}

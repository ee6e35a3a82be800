//! The expected answers are PostgreSQL's. `./dev compat regexes` compares many more.

use std::cell::Cell;

use super::*;

fn pattern(source: &str) -> Pattern<'_> {
    Pattern { source, options: Options::new(Locale::Libc), check: |_, _| Ok(()) }
}

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Returns a pattern that counts its steps in [`STEPS`], and is stopped after a million, or by 8 MiB at once.
fn limited(source: &str) -> Pattern<'_> {
    STEPS.set(0);
    Pattern { check: limit, ..pattern(source) }
}

fn limit(steps: usize, bytes: usize) -> std::result::Result<(), Box<dyn std::error::Error + Send + Sync>> {
    STEPS.set(STEPS.get() + steps);
    if STEPS.get() > 1_000_000 || bytes > 8 << 20 { Err("stopped".into()) } else { Ok(()) }
}

fn invalid(source: &str) -> Option<Invalid> {
    match pattern(source).group_count() {
        Err(Error::Invalid(reason)) => Some(reason),
        _ => None,
    }
}

#[test]
fn groups_capture_by_postgresqls_preferences() {
    let cases = [
        ("(week|wee)(night|knights)", "weeknights", "wee knights"),
        ("(.*)(\\d+)(.*)", "abc01234xyz", "abc0123 4 xyz"),
        ("(.*?)(\\d+)(.*)", "abc01234xyz", "abc 0 "),
        ("(?:(.*?)(\\d+)(.*)){1,1}", "abc01234xyz", "abc 01234 xyz"),
        ("(a*)*", "bc", ""),
        ("(a*)+", "aa", ""),
        ("(a|ab|b)*c|(d)", "abc", "ab -"),
        ("(a)?(b)\\2+", "abbb", "a b"),
        ("(?<=a.)(\\w)(?!c|\\d+x)", "abcd12", "c"),
        ("(?i)\\m(é+)\\M", "aé Éé", "Éé"),
    ];
    for (source, text, expected) in cases {
        let groups = pattern(source).captures(text, 1).unwrap().remove(0);
        let groups = Vec::from_iter(groups.iter().map(|group| group.as_deref().unwrap_or("-")));
        assert_eq!(groups.join(" "), expected, "{source}");
    }
}

#[test]
fn each_locale_has_its_own_classes() {
    let names = ["alnum", "alpha", "digit", "graph", "lower", "print", "punct", "space", "upper", "word"];
    let cases = [
        (Locale::Ascii, "1 0 1 2 0 2 1 0 0 1"),
        (Locale::Libc, "3 2 1 5 1 5 2 0 0 3"),
        (Locale::Builtin, "2 1 1 4 1 5 1 1 0 2"),
        (Locale::Icu, "3 1 2 4 1 5 0 1 0 3"),
    ];
    for (locale, expected) in cases {
        let count = |name| {
            let source = format!("[[:{name}:]]");
            Pattern { options: Options::new(locale), ..pattern(&source) }.count("1+é٣\u{a0}", 0).unwrap().to_string()
        };
        assert_eq!(names.map(count).join(" "), expected, "{locale:?}");
    }
}

#[test]
fn each_mistake_has_its_error() {
    let cases = [
        ("(a\\1)", Invalid::BackReference),
        ("a{1", Invalid::Braces),
        ("[b-a", Invalid::Brackets),
        ("[[:word_:]]", Invalid::Class),
        ("[[.ab.]]", Invalid::CollatingElement),
        ("(?z)", Invalid::EmbeddedOption),
        ("\\q", Invalid::Escape),
        ("a)", Invalid::Parentheses),
        ("^*", Invalid::QuantifierOperand),
        ("[a-c-e]", Invalid::Range),
        ("a{256}", Invalid::RepetitionCount),
    ];
    for (source, expected) in cases {
        assert_eq!(invalid(source), Some(expected), "{source}");
    }
}

#[test]
fn long_and_multiplied_patterns_are_too_complex() {
    // The script `expressions/patterns.sql` has deep ones, which need the stack of a server's thread.
    for source in [&"(a)".repeat(20_001), "(?:(?:a{255}){255}){255}"] {
        assert_eq!(invalid(source), Some(Invalid::TooComplex));
    }
}

#[test]
fn all_matches_take_linear_time() {
    let cases = [
        ("<.*?>", "<b>x</b> "),
        ("\\mfoo\\M", "foo bar "),
        ("(?<=[a-z])(?=[A-Z])", "aB"),
        ("", "ab"),
        ("(?<=a.*)b(?=.*a)", "ab"),
        ("<(\\w)>.*?</\\1>", "<b>x</b> "),
        ("^(.*?,)*$", "ab,"),
        ("^(a|aa|aaab)*$", "aa"),
    ];
    for (source, unit) in cases {
        let steps = [500, 5_000].map(|count| {
            limited(source).replace(&unit.repeat(count), "\\1", Occurrence::FIRST, true).expect(source);
            STEPS.get()
        });
        assert!(steps[1] < 15 * steps[0], "{source}: {steps:?}");
    }
}

#[test]
fn a_rejected_end_does_not_read_the_text_again() {
    // The automata propose every stretch of two or more characters.
    for source in ["(.)\\1+", "(.{1,2})(\\1+)"] {
        assert_eq!(limited(source).count(&"abc".repeat(80), 0).ok(), Some(0), "{source}");
    }
}

#[test]
fn the_check_stops_long_work_and_large_results() {
    let text = "a".repeat(3_001) + "c";
    assert!(matches!(limited("^(a+)(a+)(a+)\\1\\2\\3c$").is_match(&text), Err(Error::Interrupted(_))));
    assert!(matches!(
        limited("a").replace(&text, &text.repeat(9), Occurrence::FIRST, true),
        Err(Error::Interrupted(_))
    ));

    STEPS.set(0);
    let slow_like = format!("%{}b%", "a_".repeat(700));
    assert!(matches!(is_like(&text, &slow_like, limit), Err(Error::Interrupted(_))));
}

#[test]
fn a_dfa_that_starts_afresh_gives_the_same_answer() {
    // The binary numbers bring many of the 2²⁰ states.
    let text =
        String::from_iter((0..4_000_u32).map(|number| format!("{:020b}", number.wrapping_mul(7_919) % (1 << 20))));
    let end = text[..text.len() - 20].rfind('1').map(|at| 0..at + 21);
    assert_eq!(pattern(".*1.{20}").find(&text, Occurrence::FIRST, 0).unwrap(), end);
}

#[test]
fn like_needs_no_stack_and_notices_only_an_escape_that_it_reaches() {
    let like = |text: &str, pattern: &str| is_like(text, pattern, |_, _| Ok(())).ok();
    assert_eq!(like(&"é".repeat(100_000), &"%é".repeat(100_000)), Some(true));
    assert_eq!([like("héllo", "h_l%o"), like("abab", "%a_"), like("5%", "%\\%")], [Some(true); 3]);
    assert_eq!([like("abc", "%b"), like("a", "%__"), like("a", "a\\")], [Some(false); 3]);
    assert_eq!([like("ab", "a\\"), like("a", "%_\\")], [None; 2]);
}

#[test]
fn the_planner_learns_only_what_is_certain() {
    assert_eq!(["^a\\.b+c", "^ab*", "^a|b", "(?i)^a", "(?n)^a", "^a("].map(fixed_prefix), ["a.b", "a", "", "", "", ""]);
    assert_eq!(["a.", "\\ya", "\\s"].map(class_use), [ClassUse::None, ClassUse::BeyondAscii, ClassUse::Everywhere]);
}

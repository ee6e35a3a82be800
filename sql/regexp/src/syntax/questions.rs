//! What a planner wants to know about the pattern of the operator `~`. Each answer is safe for any pattern, and the
//! cautious one for a pattern that is invalid or long.

use super::{Constraint, Node, Side, Tree, parse};
use crate::{Locale, Options, budget::Budget, locale::Class};

/// Longer patterns are not parsed here, because that cannot be cancelled.
const MAX_PATTERN_BYTES: usize = 4 << 10;

/// For which texts the classes of a pattern may differ between the locales other than [`Locale::Ascii`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClassUse {
    /// For none.
    None,
    /// For those with other characters than ASCII's.
    BeyondAscii,
    /// For any.
    Everywhere,
}

fn parse_short(pattern: &str) -> Option<Tree> {
    let pattern = Some(pattern).filter(|pattern| pattern.len() <= MAX_PATTERN_BYTES)?;
    let tree = parse(pattern, Options::new(Locale::Ascii), &mut Budget::new(|_, _| Ok(()))).ok()?;
    // The locale decides what white space is.
    Some(tree).filter(|tree| !tree.options.is_expanded)
}

/// Returns where the classes of a pattern without flags depend on the provider of the locale.
pub fn class_use(pattern: &str) -> ClassUse {
    let Some(tree) = parse_short(pattern) else { return ClassUse::Everywhere };
    let classes = tree.sets.iter().fold(0, |classes, set| classes | set.named_classes());
    if classes & (Class::Punct.bit() | Class::Space.bit()) != 0 {
        ClassUse::Everywhere
    } else if classes != 0 || has_word_constraint(&tree.root) {
        ClassUse::BeyondAscii
    } else {
        ClassUse::None
    }
}

fn has_word_constraint(node: &Node) -> bool {
    match node {
        Node::Set(_) | Node::Reference(_) | Node::Constraint(Constraint::TextEdge(_) | Constraint::LineEdge(_)) => {
            false
        }
        Node::Constraint(_) => true,
        Node::Sequence(nodes) | Node::Alternatives(nodes) => nodes.iter().any(has_word_constraint),
        Node::Lookaround { body, .. } | Node::Group { body, .. } | Node::Repetition(body, _) => {
            has_word_constraint(body)
        }
    }
}

/// Returns a prefix of every text that a pattern without flags matches.
pub fn fixed_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    let Some(Tree { root: Node::Sequence(items), sets, options, .. }) = parse_short(pattern) else { return prefix };
    let [Node::Constraint(Constraint::TextEdge(Side::Behind)), items @ ..] = &items[..] else { return prefix };

    let character = |node: &Node| match node {
        Node::Set(id) if !options.ignores_case => sets[*id as usize].only_member().filter(|letter| *letter != '\0'),
        _ => None,
    };
    for item in items {
        match (item, character(item)) {
            (_, Some(letter)) => prefix.push(letter),
            (Node::Repetition(body, quantifier), None) if quantifier.min > 0 => {
                prefix.extend(character(body));
                break;
            }
            _ => break,
        }
    }
    prefix
}

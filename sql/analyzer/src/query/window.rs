//! Window calls and window definitions (manual, 4.2.8).
//!
//! A call only notes its definition. All definitions are analysed after the other clauses, because their keys are added
//! to the target list.

use std::mem;

use pg::{
    Error, Result, SqlState,
    ast::{self, Equal, List, Node, WindowDef},
    catalog::BTREE,
    oid,
    tree::{Expr, ExprKind, Frame, FrameBound, FrameExclusion, FrameMode, SortGroup, Target, WindowClause, WindowFunc},
};

use super::sort::Matching;
use crate::{
    Analyzer, Coercion, Place,
    syntax::{error_at, nodes, position},
};

/// The support number of a B-tree family's `in_range` functions.
const IN_RANGE: i16 = 3;

const RANGE_OFFSET: &str = "RANGE with offset PRECEDING/FOLLOWING";

fn undefined_window(name: &str, at: Option<usize>) -> Error {
    error_at(SqlState::UNDEFINED_OBJECT, format!("window \"{name}\" does not exist"), at)
}

/// Returns true if two definitions say the same, apart from their own names.
fn is_same_window(a: &WindowDef, b: &WindowDef) -> bool {
    (&a.refname, a.frameOptions) == (&b.refname, b.frameOptions)
        && a.partitionClause.equal(&b.partitionClause)
        && a.orderClause.equal(&b.orderClause)
        && a.startOffset.equal(&b.startOffset)
        && a.endOffset.equal(&b.endOffset)
}

/// Returns the frame that the grammar's option bits describe, without its offsets.
fn frame_of(options: i32) -> Frame {
    fn pick<T: Copy>(options: i32, choices: &[(i32, T)], otherwise: T) -> T {
        choices.iter().find(|(bit, _)| options & bit != 0).map_or(otherwise, |(_, choice)| *choice)
    }

    let modes = [(ast::FRAMEOPTION_ROWS, FrameMode::Rows), (ast::FRAMEOPTION_GROUPS, FrameMode::Groups)];
    let starts = [
        (ast::FRAMEOPTION_START_CURRENT_ROW, FrameBound::CurrentRow),
        (ast::FRAMEOPTION_START_OFFSET_PRECEDING, FrameBound::Preceding),
        (ast::FRAMEOPTION_START_OFFSET_FOLLOWING, FrameBound::Following),
    ];
    let ends = [
        (ast::FRAMEOPTION_END_CURRENT_ROW, FrameBound::CurrentRow),
        (ast::FRAMEOPTION_END_OFFSET_PRECEDING, FrameBound::Preceding),
        // The bit for an end is twice that for the same start.
        (ast::FRAMEOPTION_START_OFFSET_FOLLOWING << 1, FrameBound::Following),
    ];
    let exclusions = [
        (ast::FRAMEOPTION_EXCLUDE_CURRENT_ROW, FrameExclusion::CurrentRow),
        (ast::FRAMEOPTION_EXCLUDE_GROUP, FrameExclusion::Group),
        (ast::FRAMEOPTION_EXCLUDE_TIES, FrameExclusion::Ties),
    ];

    Frame {
        mode: pick(options, &modes, FrameMode::Range),
        start_bound: pick(options, &starts, FrameBound::UnboundedPreceding),
        end_bound: pick(options, &ends, FrameBound::UnboundedFollowing),
        exclusion: pick(options, &exclusions, FrameExclusion::NoOthers),
        is_explicit: options & ast::FRAMEOPTION_NONDEFAULT != 0,
        has_between: options & ast::FRAMEOPTION_BETWEEN != 0,
        ..Frame::default()
    }
}

/// Gives a window the keys of the one that it builds on.
fn inherit(window: &mut WindowClause, base: &WindowClause, definition: &WindowDef) -> Result<()> {
    let name = base.name.as_deref().unwrap_or_default();
    let error = |message: String| error_at(SqlState::WINDOWING_ERROR, message, position(definition.location));
    if !window.partition.is_empty() {
        return Err(error(format!("cannot override PARTITION BY clause of window \"{name}\"")));
    }
    if !window.order.is_empty() && !base.order.is_empty() {
        return Err(error(format!("cannot override ORDER BY clause of window \"{name}\"")));
    }
    if base.frame.is_explicit {
        let error = error(format!("cannot copy window \"{name}\" because it has a frame clause"));
        let adds_nothing = window.name.is_none() && window.order.is_empty() && !window.frame.is_explicit;
        return Err(if adds_nothing { error.with_hint("Omit the parentheses in this OVER clause.") } else { error });
    }

    window.partition.clone_from(&base.partition);
    window.copied_order = window.order.is_empty();
    window.order.extend(&base.order);
    Ok(())
}

impl Analyzer<'_> {
    /// Makes the names of the WINDOW clause known to the calls of the current query.
    pub(super) fn declare_windows(&mut self, list: &List) {
        let definitions =
            nodes(list).filter_map(|node| if let Node::WindowDef(window) = node { Some(window) } else { None });
        self.level_mut().windows = definitions.map(|window| WindowDef::clone(window)).collect();
    }

    /// Completes a call whose function is resolved, by finding its window.
    pub(crate) fn window_call(
        &mut self,
        mut call: WindowFunc,
        over: &WindowDef,
        ty: u32,
        at: Option<usize>,
    ) -> Result<Expr> {
        if let Some(inner) = call.args.iter().find_map(Expr::first_window) {
            return Err(error_at(SqlState::WINDOWING_ERROR, "window function calls cannot be nested", inner.location));
        }
        let level = self.level_mut();
        if let Some(place) = level.place.refuses_windows() {
            return Err(error_at(
                SqlState::WINDOWING_ERROR,
                format!("window functions are not allowed in {place}"),
                at,
            ));
        }

        let windows = &mut level.windows;
        call.winref = 1 + match &over.name {
            Some(name) => {
                let index = windows.iter().position(|window| window.name == over.name);
                index.ok_or_else(|| undefined_window(name, position(over.location)))?
            }
            None => windows.iter().position(|window| is_same_window(window, over)).unwrap_or_else(|| {
                windows.push(over.clone());
                windows.len() - 1
            }),
        };
        Ok(Expr::new(ExprKind::Window(Box::new(call)), ty).at(at))
    }

    /// Analyses all window definitions of the current query.
    pub(super) fn window_clauses(&mut self, targets: &mut Vec<Target>) -> Result<Vec<WindowClause>> {
        let mut windows: Vec<WindowClause> = Vec::new();
        for definition in mem::take(&mut self.level_mut().windows) {
            let at = position(definition.location);
            let find = |name: &str| windows.iter().find(|window| window.name.as_deref() == Some(name));
            if let Some(name) = definition.name.as_deref().filter(|name| find(name).is_some()) {
                return Err(error_at(SqlState::WINDOWING_ERROR, format!("window \"{name}\" is already defined"), at));
            }
            let base = definition.refname.as_deref().map(|name| find(name).ok_or_else(|| undefined_window(name, at)));
            let base = base.transpose()?;

            let order =
                self.sort_clause(&definition.orderClause, targets, Matching::Expressions(Place::WindowOrder))?;
            let mut window = WindowClause {
                name: definition.name.as_deref().map(str::to_owned),
                refname: definition.refname.as_deref().map(str::to_owned),
                partition: self.partition_clause(&definition.partitionClause, targets, &order)?,
                order,
                copied_order: false,
                frame: frame_of(definition.frameOptions),
            };
            if let Some(base) = base {
                inherit(&mut window, base, &definition)?;
            }
            self.frame_offsets(&mut window, &definition)?;
            windows.push(window);
        }
        Ok(windows)
    }

    fn frame_offsets(&mut self, window: &mut WindowClause, definition: &WindowDef) -> Result<()> {
        let WindowClause { frame, order, .. } = window;
        let refuse = |message: String| Err(error_at(SqlState::WINDOWING_ERROR, message, position(definition.location)));
        if frame.mode == FrameMode::Groups && order.is_empty() {
            return refuse("GROUPS mode requires an ORDER BY clause".to_owned());
        }

        for (node, offset, function) in [
            (&definition.startOffset, &mut frame.start, &mut frame.start_in_range),
            (&definition.endOffset, &mut frame.end, &mut frame.end_in_range),
        ] {
            let Some(node) = node else { continue };
            let (value, ty, construct) = match (frame.mode, &order[..]) {
                (FrameMode::Rows, _) => (self.expr(node, Place::FrameRows)?, oid::INT8, "ROWS"),
                (FrameMode::Groups, _) => (self.expr(node, Place::FrameGroups)?, oid::INT8, "GROUPS"),
                (FrameMode::Range, [key]) => {
                    let value = self.expr(node, Place::FrameRange)?;
                    let (in_range, ty) = self.in_range_function(key, &value)?;
                    *function = in_range;
                    (value, ty, "RANGE")
                }
                (FrameMode::Range, _) => return refuse(format!("{RANGE_OFFSET} requires exactly one ORDER BY column")),
            };
            *offset = Some(self.constant_argument(value, ty, construct)?);
        }
        Ok(())
    }

    /// Returns the function that tests whether two values of a key are within an offset, and the offset's type in it.
    fn in_range_function(&self, key: &SortGroup, offset: &Expr) -> Result<(u32, u32)> {
        let memberships = self.catalog.memberships(key.operator);
        let member = memberships.iter().find(|member| member.method == BTREE && matches!(member.strategy, 1 | 5));
        let member = member.ok_or_else(|| Error::internal("a window is ordered by no ordering operator"))?;
        let mut functions = self.catalog.family_functions(member.family);
        functions.retain(|function| function.number == IN_RANGE && function.left == member.left);

        let error = |fault: String| {
            error_at(SqlState::FEATURE_NOT_SUPPORTED, format!("{RANGE_OFFSET} {fault}"), offset.place())
        };
        if functions.is_empty() {
            return Err(error(format!("is not supported for column type {}", self.type_text(member.left))));
        }

        functions.retain(|function| self.can_coerce(offset.ty, function.right, Coercion::Implicit));
        let preferred = if offset.ty == oid::UNKNOWN { member.left } else { offset.ty };
        let types =
            || format!("column type {} and offset type {}", self.type_text(member.left), self.type_text(offset.ty));
        match (functions.iter().find(|function| function.right == preferred), &functions[..]) {
            (Some(function), _) | (None, [function]) => Ok((function.function, function.right)),
            (None, []) => Err(error(format!("is not supported for {}", types()))
                .with_hint("Cast the offset value to an appropriate type.")),
            (None, _) => Err(error(format!("has multiple interpretations for {}", types()))
                .with_hint("Cast the offset value to the exact intended type.")),
        }
    }
}

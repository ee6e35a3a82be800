//! Checks that operations can be stopped, and that those with large results or many crossings ask for their memory.

use std::cell::Cell;

use spatial::{
    Geometry, Position, Result, Shape,
    buffer::{BufferStyle, buffer},
    edit,
    interrupt::{Cause, interruptible},
    linear,
    overlay::{self, OverlayOperation},
    planar,
};

/// Returns a line with `count` long teeth. They stand upright, or lie across those that do.
fn comb(count: u32, is_upright: bool) -> Vec<Position> {
    let corner = |step: u32| {
        let along = f64::from(1 + step / 2);
        let across = f64::from(step.div_ceil(2) % 2 * 2 * count);
        if is_upright { Position::xy(along, across) } else { Position::xy(across, along) }
    };
    (0..2 * count).map(corner).collect()
}

fn lacks_memory<T>(work: impl FnOnce() -> T) -> bool {
    interruptible(|bytes| if bytes < 16 << 20 { Ok(()) } else { Err(Box::new(())) }, work).is_err()
}

#[test]
fn operations_ask_for_memory_before_they_grow() -> Result<()> {
    let diagonal = [Position::xy(0.0, 0.0), Position::xy(1.0, 1.0)];
    assert!(lacks_memory(|| linear::segmentize(&mut Shape::Line(diagonal.to_vec()), 1e-6)));
    assert!(lacks_memory(|| linear::interpolate_multiples(&diagonal, 1e-6, true)));
    assert!(lacks_memory(|| edit::smooth(&mut Shape::Line(comb(5000, true)), 5, false)));

    let [upright, lying] = [true, false].map(|is_upright| Geometry::new(Shape::Line(comb(300, is_upright))));
    let lattice = Shape::Line([comb(300, true), comb(300, false)].concat());
    assert!(lacks_memory(|| overlay::overlay(&upright, &lying, OverlayOperation::Intersection)));
    assert!(lacks_memory(|| overlay::is_simple(&lattice)));
    assert!(lacks_memory(|| planar::relate(&lattice, &upright.shape)));
    let style = BufferStyle::parse("quad_segs=1000")?;
    assert!(lacks_memory(|| buffer(&upright, 1.0, style)));

    // An input of the same size without crossings needs little.
    let simple = Geometry::new(Shape::Line(comb(600, true)));
    assert!(overlay::is_simple(&simple.shape)?);
    assert!(!lacks_memory(|| overlay::is_simple(&simple.shape)));
    assert!(!lacks_memory(|| overlay::unary_union(&simple)));
    Ok(())
}

#[test]
fn the_libraries_can_be_stopped() {
    thread_local!(static CHECKS: Cell<usize> = const { Cell::new(0) });

    // Our own passes over these shapes are too short for so many checks.
    let check = |_| if CHECKS.replace(CHECKS.get() + 1) < 20 { Ok(()) } else { Err(Box::new(()) as Cause) };
    let is_stopped = |work: &dyn Fn()| {
        CHECKS.set(0);
        interruptible(check, work).is_err()
    };

    let polygon = |is_upright| {
        let teeth = comb(150, is_upright);
        let beyond = if is_upright { Position::xy(75.0, -1.0) } else { Position::xy(-1.0, 75.0) };
        Geometry::new(Shape::Polygon(vec![[&teeth[..], &[beyond, teeth[0]]].concat()]))
    };
    let [upright, lying] = [true, false].map(polygon);
    assert!(is_stopped(&|| drop(planar::relate(&upright.shape, &lying.shape))));
    assert!(is_stopped(&|| drop(overlay::overlay(&upright, &lying, OverlayOperation::Union))));
}

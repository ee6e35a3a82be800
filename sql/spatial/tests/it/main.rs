//! Checks that operations with large results or many crossings ask for their memory. The check is one for the process.

use spatial::{
    Error, Geometry, Position, Result, Shape,
    buffer::{BufferStyle, buffer},
    edit, linear,
    memory::install_room_check,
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

fn lacks_memory<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error::OutOfMemory(_)))
}

#[test]
fn operations_ask_for_memory_before_they_grow() -> Result<()> {
    install_room_check(|bytes| bytes < 16 << 20);

    let diagonal = [Position::xy(0.0, 0.0), Position::xy(1.0, 1.0)];
    assert!(lacks_memory(&linear::segmentize(&mut Shape::Line(diagonal.to_vec()), 1e-6)));
    assert!(lacks_memory(&linear::interpolate_multiples(&diagonal, 1e-6, true)));
    assert!(lacks_memory(&edit::smooth(&mut Shape::Line(comb(5000, true)), 5, false)));

    let [upright, lying] = [true, false].map(|is_upright| Geometry::new(Shape::Line(comb(300, is_upright))));
    let lattice = Shape::Line([comb(300, true), comb(300, false)].concat());
    assert!(lacks_memory(&overlay::overlay(&upright, &lying, OverlayOperation::Intersection)));
    assert!(lacks_memory(&overlay::is_simple(&lattice)));
    assert!(lacks_memory(&planar::relate(&lattice, &upright.shape)));
    assert!(lacks_memory(&buffer(&upright, 1.0, BufferStyle::parse("quad_segs=1000")?)));

    // An input of the same size without crossings needs little.
    assert!(overlay::is_simple(&Shape::Line(comb(600, true)))?);
    overlay::unary_union(&Geometry::new(Shape::Line(comb(600, true)))).map(drop)
}

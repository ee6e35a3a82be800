use super::*;

fn ring(points: &[[i64; 2]]) -> Ring {
    points.iter().map(|[x, y]| Point { x: *x, y: *y }).collect()
}

fn square(min: i64, max: i64) -> Ring {
    ring(&[[min, min], [max, min], [max, max], [min, max]])
}

#[test]
fn a_hole_that_touches_its_shell_is_a_ring_of_its_own() -> Result<()> {
    let notch = ring(&[[0, 5], [4, 3], [4, 7]]);
    let polygons = overlay([&[square(0, 10)], &[notch]], &|[first, second]| first != 0 && second == 0, false)?;

    let shell = ring(&[[0, 0], [0, 10], [10, 10], [10, 0]]);
    assert_eq!(polygons, [[shell, ring(&[[4, 7], [0, 5], [4, 3]])]]);
    Ok(())
}

#[test]
fn holes_belong_to_the_innermost_shell_around_them() -> Result<()> {
    let nested = [square(0, 20), square(2, 18), square(4, 16), square(6, 8), square(9, 11)];
    let polygons = overlay([&nested, &[]], &|[winding, _]| winding % 2 != 0, true)?;
    assert_eq!(Vec::from_iter(polygons.iter().map(Vec::len)), [2, 3]);
    Ok(())
}

#[test]
fn crossings_are_exact_at_the_edge_of_the_grid() -> Result<()> {
    let far = MAX_COORDINATE;
    let bow_tie = ring(&[[-far, -far], [far, far], [far, 2 - far], [2 - far, far]]);
    let polygons = overlay([&[bow_tie], &[]], &|[winding, _]| winding != 0, true)?;

    assert_eq!(polygons.len(), 2);
    assert!(polygons.iter().all(|rings| rings[0].contains(&Point { x: 1, y: 1 })));
    Ok(())
}

-- Shapes with more edges than are compared at once.
CREATE TABLE shapes (name text, shape polygon);
INSERT INTO shapes VALUES
    ('large', polygon(150, circle '<(0,0),10>')),
    ('inner', polygon(70, circle '<(1,1),3>')),
    ('across', polygon(65, circle '<(9,0),3>')),
    ('corner', polygon(129, circle '<(9.5,9.5),1>'));
SELECT one.name, other.name, one.shape && other.shape AS overlap, one.shape @> other.shape AS contains,
       one.shape <@ other.shape AS is_contained, one.shape ~= other.shape AS is_same,
       round((one.shape <-> other.shape)::numeric, 9) AS distance, path(one.shape) ?# path(other.shape) AS crosses,
       round((popen(path(one.shape)) <-> path(other.shape))::numeric, 9) AS path_distance
FROM shapes one, shapes other
WHERE one.name = 'large' OR other.name = 'large'
ORDER BY 1, 2;

-- Edges that run along the border, pass through its corners, or leave it.
SELECT inner_shape, polygon '(0,0),(0,4),(2,4),(2,2),(3,2),(3,4),(6,4),(6,0),(3,0)' @> inner_shape AS contains
FROM unnest(ARRAY[
    '(0,0),(6,0),(6,2),(0,2)', '(0,4),(6,4),(3,1)', '(1,3),(3,1),(1,1)', '(1,3),(4,3),(3,1)', '(2,2),(3,2),(3,4),(2,4)',
    '(0,0),(6,0)', '(2.5,3)', '(2,3)'
]::polygon[]) inner_shape;

SELECT path '[(1,1)]' <-> path '((0,0))' AS no_edge, path '((1,1))' <-> path '((1,0))' AS points;
SELECT path '[(1,1),(2.5,NaN)]', path '((1,1))', polygon '(0,0),(1e300,-1)';

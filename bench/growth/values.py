"""Functions and operators over long values."""

from bench.growth.shape import Shape

# The values that an expression can name, for the size `#`.
VALUES = {
    "words": "(SELECT string_agg('w' || g, ' ') FROM generate_series(1, #) g)",
    "numbers": "ARRAY(SELECT generate_series(1, #))",
    "texts": "ARRAY(SELECT 'w' || generate_series(1, #))",
    "members": "(SELECT jsonb_object_agg('k' || g, g) FROM generate_series(1, #) g)",
    "items": "(SELECT jsonb_agg(jsonb_build_object('k', g)) FROM generate_series(1, #) g)",
    "lexemes": "(SELECT array_to_tsvector(array_agg('w' || g)) FROM generate_series(1, #) g)",
    "spans": "(SELECT range_agg(int4range(3 * g, 3 * g + 1)) FROM generate_series(1, #) g)",
}


def value(name: str, size: int, expression: str) -> Shape:
    """The digest of an expression. The values that it names are computed beforehand, and stored in a table."""
    columns = ", ".join(f"{query} {column}" for column, query in VALUES.items() if column in expression)
    return Shape(
        name,
        size,
        lambda n: f"SELECT md5(({expression.replace('#', str(n))})::text) FROM v",
        lambda n: f"CREATE TABLE v AS SELECT {columns.replace('#', str(n))}",
    )


TEXT = [
    value("replace", 5000, "replace(words, 'w', 'word')"),
    value("translate", 5000, "translate(words, 'w12', 'xyz')"),
    value("case", 5000, "initcap(upper(words))"),
    value("position", 5000, "position('w# ' IN words || ' ')"),
    value("LIKE", 5000, "words ILIKE '%w1%w2%x'"),
    value("split", 5000, "string_to_array(words, ' ')"),
    value("split_part", 5000, "split_part(words, ' ', #)"),
    value("base64", 5000, "decode(encode(words::bytea, 'base64'), 'base64')"),
    value("string_agg", 3000, "SELECT string_agg(w, ',' ORDER BY length(w), w) FROM unnest(texts) w"),
    value("digits", 1000, "repeat('7', #)::numeric + 1"),
]

REGULAR_EXPRESSIONS = [
    value("regexp: lazy", 40, "regexp_replace(repeat('<b>x</b> ', #), '<.*?>', '', 'g')"),
    value("regexp: whole word", 1000, r"regexp_replace(repeat('foo bar ', #), '\mfoo\M', 'x', 'g')"),
    value("regexp: lookaround", 300, "regexp_replace(repeat('aB', #), '(?<=[a-z])(?=[A-Z])', '_', 'g')"),
    value("regexp: characters", 1000, "regexp_split_to_array(repeat('ab', #), '')"),
    value("regexp: matches", 1000, r"SELECT count(*) FROM regexp_matches(words, '(\w)(\d+)', 'g')"),
    value("regexp: alternatives", 50, "'w#' ~ ('^(' || replace(words, ' ', '|') || ')$')"),
    value("SIMILAR TO", 1000, "words SIMILAR TO '(w[0-9]+ ?)*'"),
]

ARRAYS = [
    value("array: text form", 3000, "texts::text::text[]"),
    value("array: contains", 300, "numbers @> numbers"),
    value("array: overlaps", 300, "numbers && ARRAY(SELECT -unnest(numbers))"),
    value("array: subscripts", 500, "SELECT sum(numbers[i]) FROM generate_subscripts(numbers, 1) i"),
    value("array: remove", 3000, "array_remove(texts, 'w7')"),
    value("array: distinct", 3000, "SELECT array_agg(DISTINCT e % 1000) FROM unnest(numbers) e"),
    value("array: ANY", 500, "SELECT count(*) FROM generate_series(1, #) g WHERE g = ANY (numbers)"),
]

JSON = [
    value("jsonb: text form", 1000, "items::text::jsonb"),
    value("jsonb: object contains", 600, "members @> members"),
    value("jsonb: array contains", 50, "items @> items"),
    value("jsonb: concatenation", 1000, "members || members"),
    value("jsonb: each", 1000, "SELECT sum(value::int) FROM jsonb_each(members)"),
    value("jsonb: keys", 200, "SELECT sum((members ->> k)::int) FROM jsonb_object_keys(members) k"),
    value("jsonb: without keys", 200, "members - ARRAY(SELECT 'k' || generate_series(2, #))"),
    value("jsonb: records", 1000, "SELECT sum(k) FROM jsonb_to_recordset(items) r (k int)"),
    value("jsonb: path", 1000, "jsonb_path_query_array(items, '$[*] ? (@.k > 5).k')"),
    value("json: elements", 1000, "SELECT sum((e ->> 'k')::int) FROM json_array_elements(items::json) e"),
    value("JSON_TABLE", 500, "SELECT sum(k) FROM JSON_TABLE(items, '$[*]' COLUMNS (k int)) j"),
]

TEXT_SEARCH = [
    value("to_tsvector", 500, "to_tsvector('english', words)"),
    value("tsvector: concatenation", 1000, "lexemes || lexemes"),
    value("tsquery: match", 50, "lexemes @@ plainto_tsquery('simple', words)"),
    value("ts_rank", 500, "ts_rank(to_tsvector('simple', words), 'w1 | w7') > 0"),
    value("ts_headline", 300, "ts_headline('simple', words, 'w7 & w9')"),
]

RANGES = [
    value("range_agg", 1000, "SELECT range_agg(int4range(3 * e, 3 * e + 1)) FROM unnest(numbers) e"),
    value("multirange: operators", 500, "spans * spans - spans + spans"),
    value("multirange: contains", 500, "spans @> spans"),
]

SHAPES = [*TEXT, *REGULAR_EXPRESSIONS, *ARRAYS, *JSON, *TEXT_SEARCH, *RANGES]

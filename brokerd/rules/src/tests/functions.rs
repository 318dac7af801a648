use super::*;

#[test]
fn conversion_functions() {
    assert_values(
        r#"[is_null(payload.z), is_null_var(payload.z), is_null(payload.no), is_num(payload.d)] => [false, true, true, false]
        [int('12'), int(-3.7), int('1.9'), int(true)] => [12, -4, 1, 1]
        int('x') => !no number
        int(1e40) => !128 bits
        [float('3'), float(3.14159, 2), float2str(20.2, 10), float2str(2, 3)] => [3.0, 3.14, "20.2", "2.0"]
        [str(0.1 + 0.2), str(payload.o), concat('a', 1), concat(['a', 'b'])] => ["0.3", "{\"k\":1}", "a1", "ab"]
        [bool('true'), bool(0)] => [true, false]
        [is_null(coalesce(payload.no, payload.none)), coalesce(coalesce_ne('', payload.no), 3)] => [true, 3]
        [upper(true), find('ab', '')] => ["TRUE", "ab"]
        bool(2) => !expected true
        [coalesce(payload.no, 1), coalesce(payload.z, 1), coalesce_ne('', 'x'), coalesce([payload.no])] => [1, null, "x", null]"#,
    );
}

#[test]
fn numbers_and_bits() {
    assert_values(
        r#"[abs(-1.5), abs(-2), round(4.5), round(-4.5), ceil(1.2), floor(-1.2)] => [1.5, 2, 5, -5, 2, -2]
        [power(2, 10), fmod(-32, 5), sqrt(9), mod(7, 4)] => [1024.0, -2.0, 3.0, 3]
        sqrt(-1) => !finite
        [bitand(6, 3), bitor(6, 3), bitxor(6, 3), bitnot(0), bitsl(1, 4), bitsr(-8, 1)] => [2, 7, 5, -1, 16, -4]
        bitsl(1, 127) => !128 bits
        [subbits('abc', 8), subbits('abc', 9, 4), subbits('abc', 17, 99), subbits('abc', 25, 1)] => [97, 6, 99, null]
        subbits(hexstr2bin('FEFF'), 1, 16, 'integer', 'signed', 'little') => -2
        subbits(hexstr2bin('0000C03F'), 1, 32, 'float', 'signed', 'little') => 1.5
        subbits(hexstr2bin('C100'), 1, 16, 'float') => -2.5
        subbits('abc', 9, 16, 'bits') => "bc"
        subbits('abcdefghi', 72) => !64 bits
        random() >= 0 AND random() < 1 AND random() != random() => true"#,
    );
}

#[test]
fn patterns_and_dates_are_read_as_in_emqx() {
    assert_values(
        r#"[regex_match('{"a": 1}', '^{.*}$'), regex_match('a{b}', 'a{b}'), regex_match('aa', '^a{1,2}$')] => [true, true, true]
        [regex_match('a-b.c', '^[\w-.]+$'), regex_match('[', '[[]'), regex_match(']{', '^[]{]{2}$')] => [true, true, true]
        [regex_match('é1', '^\p{L}[[:digit:]]$'), regex_match('&', '[a&&b]'), regex_match('b', '[a-c]')] => [true, true, true]
        regex_replace('ab12', '(\d+)', '\g{1}0') => "ab120"
        regex_replace('aab', '\u{61}+', '-') => "-b"
        date_to_unix_ts('second', '+08:00', '%Y-%m-%d %H:%M:%S%:z', '2024-02-23 15:00:00') => 1708671600
        date_to_unix_ts('second', '%Y-%m-%d %H-%M-%S', '2022-05-26 10:40:12') => 1653561612
        date_to_unix_ts('second', '%Y-%m-%d %H:%M:%S', '1970/01/02T00:00:01.5 UTC') => 86401
        date_to_unix_ts('millisecond', '%Y-%m-%d %H:%M:%S.%6N%z', '1970-01-01 24:00:00') => 86400000
        date_to_unix_ts('second', '%Y-%m-%d %H:%M:%S', '1970-01-02') => !no date
        timezone_to_second('+8:00') => 28800
        rfc3339_to_unix_ts('2024-02-23T15:00:00Zx') => !no time
        rfc3339_to_unix_ts('2024-02-23T15:00:00') => !"#,
    );
    assert!(compile_error("SELECT sockname FROM \"$events/#\"", json!([])).contains("lacks the field `sockname`"));
    assert!(compile_error("SELECT sprintf('~2..0B', qos) AS q FROM \"t\"", json!([])).contains("lacks this format"));
    assert!(compile_error("SELECT qos() AS q FROM \"t\"", json!([])).contains("without parentheses"));
}

#[test]
fn format_functions() {
    assert_values(
        r#"sprintf('~s: ~p, ~.2f~~~n', 'é', 7, 2.5) => "é: 7, 2.50~\n"
        sprintf('~s and ~s', 'one') => !each value needs
        sprintf('~s', 'one', 'two') => !each value needs
        sprintf('~p', 'text') => !each value needs
        sprintf(concat('~', '')) => !each value needs
        unescape('a\tb\\n\x20ac!') => "a\tb\\n€!"
        unescape('\xd800') => !a backslash must
        unescape('\q') => !a backslash must"#,
    );
}

#[test]
fn text_functions() {
    assert_values(
        r#"[upper('aé'), reverse('aé'), strlen('aé'), substr('aébc', 1, 2), substr('ab', 5)] => ["AÉ", "éa", 2, "éb", ""]
        [trim(' a '), ltrim(' a '), rtrim('a..', '.'), trim('  ')] => ["a", "a ", "a", ""]
        [split('/a//b', '/'), split('a//b', '/', 'notrim'), split('a/b/c', '/', 'trailing')] => [["a", "b"], ["a", "", "b"], ["a/b", "c"]]
        nth(2, tokens(topic, '/')) => "kitchen"
        tokens('a,b;;c', ',;') => ["a", "b", "c"]
        [replace('aaa', 'a', 'bb'), replace('aaa', 'a', '', 'leading'), replace('a', '', 'x')] => ["bbbbbb", "aa", "a"]
        [pad('7', 3, 'leading', '0'), pad('a', 4, 'both'), find('a.b.c', '.', 'trailing'), find('a', 'x')] => ["007", " a  ", ".c", ""]
        [join_to_string([1, 'a']), join_to_string('-', [1, 2]), rm_prefix('a/b', 'a/'), ascii('a')] => ["1, a", "1-2", "b", 97]
        [regex_match('a1', '^a\d$'), regex_extract('v1.25', '(\d+)\.(\d+)'), regex_extract('', 'a')] => [true, ["1", "25"], []]
        regex_replace('a1 b2', '([a-z])(\d)', '\2\1<&>$1\&') => "1a<a1>$1& 2b<b2>$1&"
        upper(1) => !`upper(1)`: expected text, but got an integer"#,
    );
}

#[test]
fn arrays_and_objects() {
    assert_values(
        r#"[first(payload.a), last(payload.a), length(payload.a), contains(20, payload.a)] => [10, 30, 3, true]
        [sublist(2, payload.a), sublist(2, 5, payload.a)] => [[10, 20], [20, 30]]
        nth(4, payload.a) => !has 3 elements
        [map_get('o.k', payload), map_get('no', payload, 0), mget('a-b', payload), mget(['o', 'k'], payload)] => [1, 0, 7, 1]
        map_put('a.b', 1, mput('c.d', 2, map_new())) => {"a": {"b": 1}, "c.d": 2}
        [map_keys('{"b":1,"a":2}'), map_values('{"b":1,"a":2}'), map_size(payload.o)] => [["a", "b"], [2, 1], 1]
        map_to_entries(payload.o) => [{"key": "k", "value": 1}]
        [is_empty([]), is_empty('{}'), is_empty(payload.o)] => [true, true, false]"#,
    );
}

#[test]
fn encoding_functions() {
    assert_values(
        r#"[json_encode(payload.o), json_decode('[1]')] => ["{\"k\":1}", [1]]
        json_decode('{') => !not JSON
        [base64_encode('a?>'), base64_encode('a?>a', 'urlsafe', 'no_padding'), base64_decode('YQ')] => ["YT8+", "YT8-YQ", "a"]
        [bin2hexstr(hexstr2bin('abc')), hexstr2bin('0x41', '0x')] => ["0ABC", "A"]
        hexstr2bin('+1') => !not hexadecimal
        [md5(''), substr(sha(''), 0, 8), substr(sha256(''), 0, 8)] => ["d41d8cd98f00b204e9800998ecf8427e", "da39a3ee", "e3b0c442"]
        regex_match(uuid_v4(), '^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$') => true
        uuid_v4() = uuid_v4() => false"#,
    );
}

#[test]
fn date_functions() {
    assert_values(
        r#"[now_timestamp(), now_timestamp('millisecond')] => [1700000000, 1700000000123]
        [now_rfc3339(), now_rfc3339('millisecond')] => ["2023-11-14T22:13:20+00:00", "2023-11-14T22:13:20.123+00:00"]
        unix_ts_to_rfc3339(-1) => "1969-12-31T23:59:59+00:00"
        unix_ts_to_rfc3339(timestamp) => !check its unit
        rfc3339_to_unix_ts('2023-11-15T00:13:20.1+02:00', 'millisecond') => 1700000000100
        rfc3339_to_unix_ts('2023-02-30T00:00:00Z') => !no time
        format_date('millisecond', '-03:30', '%d.%m.%Y %H:%M:%S.%3N %z é', timestamp) => "14.11.2023 18:43:20.123 -0330 é"
        date_to_unix_ts('second', 3600, '%Y-%m-%d %H', '1970-01-02 01') => 86400
        date_to_unix_ts('second', '%Y%m%d%:z', '19700102+01:00') => 82800
        now_timestamp('week') => !must be one of 'second'
        timezone_to_offset_seconds('+0800') => 28800"#,
    );
}

#[test]
fn manual_names_every_function_and_field() {
    let manual = include_str!("../../../../docs/reference/rules.md");
    for name in crate::functions::all().map(|function| function.name).chain(crate::input::field_names()) {
        assert!(manual.contains(&format!("`{name}`")) || manual.contains(&format!("`{name}(")), "{name}");
    }
}

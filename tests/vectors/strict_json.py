"""JSON values for an ignored member of a message header or blob manifest, on which parsers tend to disagree."""

ACCEPTED = {
    "32 levels of nesting": b"[" * 31 + b"]" * 31,
    "many shallow arrays": b"[" + b"[]," * 40 + b"{}]",
    "brackets in a string": b'["\\\\","\\"' + b"[" * 40 + b'"]',
    "the largest integers": b"[9007199254740991,-9007199254740991]",
    "a surrogate pair": b'"\\ud83d\\ude00"',
    "a backslash before ud800": b'"\\\\ud800"',
}
REJECTED = {
    "33 levels of nesting": b"[" * 32 + b"]" * 32,
    "33 levels after closing brackets in a string": b'["]]\\\\",' + b'{"a":' * 31 + b"0" + b"}" * 31 + b"]",
    "1,500 levels of nesting": b"[" * 1500 + b"]" * 1500,
    "1.5": b"1.5",
    "1.0": b"1.0",
    "1e2": b"1e2",
    "1e400": b"1e400",
    "-0": b"-0",
    "2^53": b"9007199254740992",
    "-2^53": b"-9007199254740992",
    "a lone surrogate as a value": b'"\\ud800"',
    "a lone surrogate as a name": b'{"\\uDC00":1}',
    "a duplicate key": b'{"a":1,"\\u0061":1}',
}

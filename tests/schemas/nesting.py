"""JSON that hides its depth in strings, under the key that makes serde_json parse them."""


def nested_in_strings() -> dict[str, str]:
    """About 7,500 levels."""
    key, inner = "$serde_json::private::RawValue", "0"
    for _ in range(60):
        quoted = inner.replace("\\", "\\u005c").replace('"', "\\u0022")
        inner = "[" * 125 + f'{{"{key}":"{quoted}"}}'
    return {key: inner}

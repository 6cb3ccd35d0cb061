//! Looks into PostgreSQL's literals of arrays, ranges, composites and intervals, whose parts a column could round.

/// The fields of an interval, from the coarsest, as bits of the upper half of a type modifier.
const INTERVAL_FIELDS: [i32; 6] = [1 << 2, 1 << 1, 1 << 3, 1 << 10, 1 << 11, 1 << 12];
const SECONDS: usize = 5;
const MAX_FRACTION_DIGITS: usize = 6;

pub(crate) type Convert<'a> = &'a dyn Fn(&str) -> anyhow::Result<String>;

/// Converts each element of an array literal. The server checks its structure.
pub(crate) fn map_array(text: &str, convert: Convert<'_>) -> anyhow::Result<String> {
    let (dimensions, elements) = text.split_at(text.find('{').unwrap_or(0));
    Ok(dimensions.to_owned() + &map_elements(elements, "{},", "NULL", convert)?)
}

/// Converts each bound of a range or a multirange.
pub(crate) fn map_range(text: &str, convert: Convert<'_>) -> anyhow::Result<String> {
    map_elements(text, "{}[](),", "empty", convert)
}

/// Converts each member of a composite literal that is not null, given its index. The server checks its structure.
pub(crate) fn map_row(text: &str, convert: &dyn Fn(usize, &str) -> anyhow::Result<String>) -> anyhow::Result<String> {
    // The server also skips a vertical tab, which `trim_ascii_start` would not.
    let Some(members) = text.trim_start().strip_prefix('(') else { return Ok(text.to_owned()) };
    let mut mapped = String::from("(");
    let mut characters = members.chars().peekable();
    let mut index = 0;
    let mut member = None::<String>;
    let mut is_in_quotes = false;
    while let Some(character) = characters.next() {
        if !is_in_quotes && matches!(character, ',' | ')') {
            if let Some(member) = member.take() {
                mapped.push_str(&quote_element(&convert(index, &member)?));
            }
            mapped.push(character);
            if character == ')' {
                mapped.extend(characters);
                return Ok(mapped);
            }
            index += 1;
            continue;
        }
        let member = member.get_or_insert_default();
        match character {
            '\\' => member.extend(characters.next()),
            '"' if is_in_quotes && characters.next_if_eq(&'"').is_some() => member.push('"'),
            '"' => is_in_quotes = !is_in_quotes,
            _ => member.push(character),
        }
    }
    anyhow::bail!("a closing quote or parenthesis is missing")
}

pub(crate) fn quote_element(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
}

/// Whether a column with this type modifier keeps all of an interval.
pub(crate) fn interval_fits(text: &str, type_modifier: i32) -> bool {
    let digits = ((type_modifier & 0xffff) as usize).min(MAX_FRACTION_DIGITS);
    let kept = match INTERVAL_FIELDS.iter().rposition(|field| (type_modifier >> 16) & field != 0) {
        Some(field) if field < SECONDS => field,
        _ => SECONDS + digits,
    };
    let fraction_digits = |text: &str| {
        let end = text.bytes().take_while(u8::is_ascii_digit).count();
        text[..end].trim_end_matches('0').len()
    };
    let digits = text.split('.').skip(1).map(fraction_digits).max().unwrap_or(0);
    match finest_field(text) {
        Some(field) => field + digits <= kept,
        None => SECONDS + digits.max(MAX_FRACTION_DIGITS) <= kept,
    }
}

/// The finest field that is not zero, if the interval is written as PostgreSQL prints it: `1 year 2 mons 04:05:06.7`.
fn finest_field(text: &str) -> Option<usize> {
    let mut words = text.split_whitespace();
    let mut finest = 0;
    while let Some(word) = words.next() {
        let field = if let [hours, minutes, seconds] = word.split(':').collect::<Vec<_>>()[..] {
            let is_used = |part: &&str| part.contains(|character| !matches!(character, '0' | '.' | '-' | '+'));
            [hours, minutes, seconds].iter().rposition(is_used).map_or(0, |index| SECONDS - 2 + index)
        } else {
            word.parse::<i64>().ok()?;
            let unit = words.next()?.trim_end_matches('s');
            let units = [("year", 0), ("mon", 1), ("month", 1), ("day", 2), ("hour", 3), ("minute", 4), ("second", 5)];
            units.into_iter().find(|(name, _)| *name == unit)?.1
        };
        finest = finest.max(field);
    }
    Some(finest)
}

/// `keyword` is the word that is no element unless it is quoted.
fn map_elements(text: &str, delimiters: &str, keyword: &str, convert: Convert<'_>) -> anyhow::Result<String> {
    let mut mapped = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while characters.peek().is_some() {
        if let Some(delimiter) = characters.next_if(|next| delimiters.contains(*next) || next.is_ascii_whitespace()) {
            mapped.push(delimiter);
            continue;
        }
        let mut element = String::new();
        let mut is_in_quotes = false;
        let mut quoted_end = None;
        while let Some(character) = characters.next_if(|next| is_in_quotes || !delimiters.contains(*next)) {
            match character {
                '"' => is_in_quotes = !is_in_quotes,
                '\\' => element.extend(characters.next()),
                _ => element.push(character),
            }
            if matches!(character, '"' | '\\') {
                quoted_end = Some(element.len());
            }
        }
        anyhow::ensure!(!is_in_quotes, "a closing quote is missing");
        element.truncate(element.trim_ascii_end().len().max(quoted_end.unwrap_or(0)));
        if quoted_end.is_none() && element.eq_ignore_ascii_case(keyword) {
            mapped.push_str(&element);
        } else {
            mapped.push_str(&quote_element(&convert(&element)?));
        }
    }
    Ok(mapped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_found_through_quotes_and_escapes() {
        let mark = |text: &str| Ok(format!("<{text}>"));
        assert_eq!(
            map_array(r#"[0:1][1:2]={{a b ,null},{"NULL","c,\" "}}"#, &mark).unwrap(),
            r#"[0:1][1:2]={{"<a b>",null},{"<NULL>","<c,\" >"}}"#
        );
        assert_eq!(map_range(r#"{["a b",),empty}"#, &mark).unwrap(), r#"{["<a b>",),empty}"#);
    }

    #[test]
    fn members_keep_their_spaces_and_nulls() {
        let map = |text| map_row(text, &|index, text| Ok(format!("{index}<{text}>")));
        assert_eq!(map(r#" ( a ,,"","b,"")\\",NULL) "#).unwrap(), r#"("0< a >",,"2<>","3<b,\")\\>","4<NULL>") "#);
        assert!(map(r#"(1,"2)"#).is_err());
    }

    #[test]
    fn an_interval_needs_its_finest_field() {
        let day = INTERVAL_FIELDS[2] << 16 | 0xffff;
        let second_1 = 0x7fff << 16 | 1;
        assert!(interval_fits("1 year 3 days 00:00:00", day) && !interval_fits("3 days 01:00:00", day));
        assert!(interval_fits("-00:00:01.50", second_1) && !interval_fits("00:00:01.55", second_1));
        assert!(interval_fits("PT1.5S", -1) && !interval_fits("PT1H", day) && !interval_fits("0.1234567 s", -1));
    }
}

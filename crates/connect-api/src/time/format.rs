//! The patterns of Java's `SimpleDateFormat`, with the names and weeks of its US locale.

use std::fmt::Write as _;

use anyhow::ensure;
use jiff::civil::DateTime;

const LETTERS: &str = "GyYMLwWDdFEuaHkKhmsSzZX";

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

pub(super) const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

pub struct DateFormat {
    pub(super) tokens: Vec<Token>,
    /// Whether `ss.S` is a fraction of the second. Java counts milliseconds there.
    has_fractions: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Token {
    Literal(char),
    /// A letter, and how often it is repeated.
    Field(char, usize),
}

impl DateFormat {
    pub fn new(pattern: &str) -> anyhow::Result<Self> {
        let mut tokens = Vec::new();
        let mut is_quoted = false;
        let mut characters = pattern.chars().peekable();
        while let Some(character) = characters.next() {
            if character == '\'' && characters.next_if_eq(&'\'').is_none() {
                is_quoted = !is_quoted;
            } else if is_quoted || !character.is_ascii_alphabetic() {
                tokens.push(Token::Literal(character));
            } else {
                let count = 1 + std::iter::from_fn(|| characters.next_if_eq(&character)).count();
                ensure!(LETTERS.contains(character), "{character} is not a pattern letter; put text in single quotes");
                ensure!(count <= if character == 'X' { 3 } else { 64 }, "{character} is repeated too often");
                tokens.push(Token::Field(character, count));
            }
        }
        ensure!(!is_quoted, "a quote is not closed");
        Ok(Self { tokens, has_fractions: false })
    }

    pub fn with_fractions(self, has_fractions: bool) -> Self {
        Self { has_fractions, ..self }
    }

    /// Whether milliseconds after a decimal point have another width than three, so that they look like another fraction.
    pub fn pads_milliseconds(&self) -> bool {
        let is_padded = |tokens: &[Token]| matches!(tokens, [Token::Field('s', _), Token::Literal('.' | ','), Token::Field('S', count)] if *count != 3);
        self.tokens.windows(3).any(is_padded)
    }

    pub fn has_zone(&self) -> bool {
        self.tokens.iter().any(|token| matches!(token, Token::Field('z' | 'Z' | 'X', _)))
    }

    /// Whether it writes more of a second than milliseconds.
    pub fn is_fine(&self) -> bool {
        (0..self.tokens.len()).any(|index| self.fraction_digits(index).is_some_and(|digits| digits > 3))
    }

    /// The width of the token, if it is a fraction of the second.
    pub(super) fn fraction_digits(&self, index: usize) -> Option<usize> {
        match self.tokens[..=index] {
            [.., Token::Field('s', _), Token::Literal('.' | ','), Token::Field('S', count)] if self.has_fractions => {
                Some(count.max(3))
            }
            _ => None,
        }
    }

    pub fn format(&self, millis: i64) -> anyhow::Result<String> {
        self.format_with_nanos(millis, 0)
    }

    /// `nanos` are those within the millisecond.
    pub fn format_with_nanos(&self, millis: i64, nanos: i64) -> anyhow::Result<String> {
        let time = super::civil(millis)?;
        let mut out = String::new();
        for (index, token) in self.tokens.iter().enumerate() {
            if let Some(digits) = self.fraction_digits(index) {
                let fraction = format!("{:03}{nanos:06}", time.millisecond());
                write!(out, "{fraction:0<digits$.digits$}")?;
                continue;
            }
            match *token {
                Token::Literal(character) => out.push(character),
                Token::Field(letter, count) => match word(time, letter, count) {
                    Some(word) => out.push_str(word),
                    None if matches!((letter, count), ('y' | 'Y', 2)) => {
                        write!(out, "{:02}", number(time, letter) % 100)?
                    }
                    None => write!(out, "{:0count$}", number(time, letter))?,
                },
            }
        }
        Ok(out)
    }
}

impl Token {
    pub(super) const fn is_number(self) -> bool {
        !matches!(
            self,
            Self::Literal(_) | Self::Field('M' | 'L', 3..) | Self::Field('G' | 'E' | 'a' | 'z' | 'Z' | 'X', _)
        )
    }
}

fn word(time: DateTime, letter: char, count: usize) -> Option<&'static str> {
    let name = |name: &'static str| if count < 4 { &name[..3] } else { name };
    Some(match (letter, count) {
        ('M' | 'L', 3..) => name(MONTHS[time.month() as usize - 1]),
        ('E', _) => name(WEEKDAYS[time.weekday().to_sunday_zero_offset() as usize]),
        ('G', _) => ["BC", "AD"][usize::from(time.year() > 0)],
        ('a', _) => ["AM", "PM"][usize::from(time.hour() >= 12)],
        ('z', 4..) => "Coordinated Universal Time",
        ('z', _) => "UTC",
        ('Z', _) => "+0000",
        ('X', _) => "Z",
        _ => return None,
    })
}

fn number(time: DateTime, letter: char) -> i16 {
    let day = i16::from(time.day());
    let hour = i16::from(time.hour());
    let weekday = i16::from(time.weekday().to_sunday_zero_offset());
    // A week starts on Sunday, and belongs to the year of its Saturday.
    let week = |day: i16| (day - weekday + 12) / 7;
    let is_in_next_year = time.day_of_year() + 6 - weekday > time.days_in_year();
    let of_era = |year: i16| if year > 0 { year } else { 1 - year };
    match letter {
        'y' => of_era(time.year()),
        'Y' => of_era(time.year() + i16::from(is_in_next_year)),
        'M' | 'L' => time.month().into(),
        'w' if is_in_next_year => 1,
        'w' => week(time.day_of_year()),
        'W' => week(day),
        'D' => time.day_of_year(),
        'd' => day,
        'F' => (day + 6) / 7,
        'u' => time.weekday().to_monday_one_offset().into(),
        'H' => hour,
        'k' => (hour + 23) % 24 + 1,
        'K' => hour % 12,
        'h' => (hour + 11) % 12 + 1,
        'm' => time.minute().into(),
        's' => time.second().into(),
        _ => time.millisecond(),
    }
}

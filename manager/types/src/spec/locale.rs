//! The locale and encoding of a new cluster or database: their defaults, and the checks that need no Postgres.

use crate::spec::error::SpecError;

const LOCALE_DEFAULT: &str = "C.UTF-8";
const UTF8: &str = "UTF8";
/// Postgres' server encodings ("Character Set Support"). `MULE_INTERNAL` is missing, because pgstead's own sessions use UTF-8 and
/// Postgres cannot convert between the two.
pub const ENCODINGS: &str = "UTF8|SQL_ASCII|LATIN1|LATIN2|LATIN3|LATIN4|LATIN5|LATIN6|LATIN7|LATIN8|LATIN9|LATIN10|\
    ISO_8859_5|ISO_8859_6|ISO_8859_7|ISO_8859_8|KOI8R|KOI8U|WIN866|WIN874|WIN1250|WIN1251|WIN1252|WIN1253|WIN1254|WIN1255|\
    WIN1256|WIN1257|WIN1258|EUC_CN|EUC_JP|EUC_JIS_2004|EUC_KR|EUC_TW";

/// The locale and encoding that a spec or request names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LocaleChoice<'a> {
    pub locale: Option<&'a str>,
    pub encoding: Option<&'a str>,
}

/// Postgres' own name of an encoding. Like Postgres, it ignores case and punctuation.
fn encoding_named(text: &str) -> Option<&'static str> {
    let key = |name: &str| name.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_uppercase();
    ENCODINGS.split('|').find(|name| key(name) == key(text))
}

/// Normalises a locale name as the C library does, so that `de_DE.UTF-8` and `de_DE.utf8` compare equal.
pub fn locale_key(name: &str) -> String {
    let (language, rest) = name.split_once('.').unwrap_or((name, ""));
    let (charset, modifier) = rest.split_once('@').map_or((rest, None), |(charset, of)| (charset, Some(of)));
    let charset: String = charset.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    let charset = if charset.is_empty() { charset } else { format!(".{charset}") };
    let modifier = modifier.map_or_else(String::new, |modifier| format!("@{modifier}"));
    format!("{language}{charset}{modifier}")
}

fn fits_every_encoding(locale: &str) -> bool {
    locale == "C" || locale == "POSIX"
}

impl<'a> LocaleChoice<'a> {
    pub fn is_default(self) -> bool {
        self == Self::default()
    }

    /// The locale. The default is `C.UTF-8`, or `C` if the encoding is not UTF-8.
    pub fn locale(self) -> &'a str {
        let is_utf8 = self.encoding.and_then(encoding_named).is_none_or(|encoding| encoding == UTF8);
        self.locale.unwrap_or(if is_utf8 { LOCALE_DEFAULT } else { "C" })
    }

    /// The encoding, as chosen or as the locale implies. `None` if the locale names no character set, or one other than UTF-8.
    pub fn encoding(self) -> Option<&'static str> {
        let implied =
            (fits_every_encoding(self.locale()) || locale_key(self.locale()).contains(".utf8")).then_some(UTF8);
        self.encoding.and_then(encoding_named).or(implied)
    }

    pub fn check(self) -> Result<(), SpecError> {
        let refuse = |key, why| Err(SpecError::OutOfBounds { key, why });
        let shown = |text: &str| text.chars().take(80).collect::<String>();
        let locale = self.locale();
        let is_name = locale.len() <= 63
            && locale.starts_with(|c: char| c.is_ascii_alphabetic())
            && locale.chars().all(|c| c.is_ascii_alphanumeric() || "_.@-".contains(c));
        if !is_name {
            let why =
                format!("{:?} is not a locale; expected a name from `locale -a`, such as en_US.UTF-8", shown(locale));
            return refuse("locale", why);
        }
        let Some(asked) = self.encoding else { return Ok(()) };
        let Some(encoding) = encoding_named(asked) else {
            let why = format!("{:?} is not a server encoding; expected one such as UTF8 or LATIN1", shown(asked));
            return refuse("encoding", why);
        };
        let key = locale_key(locale);
        if key.contains('.') && key.contains(".utf8") != (encoding == UTF8) && encoding != "SQL_ASCII" {
            let why =
                format!("{encoding} does not match the locale {locale}; choose a locale with that encoding, or C");
            return refuse("encoding", why);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locale_and_encoding_imply_each_other() {
        for (locale, encoding, expected) in [
            (None, None, ("C.UTF-8", Some("UTF8"))),
            (None, Some("utf-8"), ("C.UTF-8", Some("UTF8"))),
            (None, Some("latin1"), ("C", Some("LATIN1"))),
            (Some("C"), None, ("C", Some("UTF8"))),
            (Some("de_DE.utf8"), None, ("de_DE.utf8", Some("UTF8"))),
            (Some("de_DE@euro"), None, ("de_DE@euro", None)),
        ] {
            let choice = LocaleChoice { locale, encoding };
            choice.check().unwrap();
            assert_eq!((choice.locale(), choice.encoding()), expected);
        }
    }

    #[test]
    fn choices_that_initdb_would_refuse_are_refused_first() {
        for (locale, encoding) in [
            (Some("de_DE.UTF-8"), Some("LATIN1")),
            (Some("de_DE.ISO-8859-1"), Some("UTF8")),
            (Some("--help"), None),
            (Some(""), None),
            (None, Some("SJIS")),
            (None, Some("MULE_INTERNAL")),
        ] {
            assert!(LocaleChoice { locale, encoding }.check().is_err(), "{locale:?} {encoding:?}");
        }
    }
}

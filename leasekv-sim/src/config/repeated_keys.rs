//! Finds the keys that an object in a JSON text has more than once. Reading such an object keeps only the last value.

use std::collections::HashMap;
use std::fmt;

use leasekv::text::{self, excerpt};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

const MAX_FOUND: usize = 100;
const MAX_PATH_CHARACTERS: usize = 100;

/// Returns a sentence for each repeated key, at any depth. An invalid text is searched up to its error.
pub(crate) fn repeated_keys(bytes: &[u8]) -> Vec<String> {
    let mut search = Search::default();
    let _ = search.deserialize(&mut serde_json::Deserializer::from_str(text::decode(bytes).unwrap_or_default()));
    search.found
}

#[derive(Default)]
struct Search {
    /// The place of the current value, such as `.events[0].time`.
    path: String,
    found: Vec<String>,
}

impl<'de> DeserializeSeed<'de> for &mut Search {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! skip {
    ($($method:ident($($type:ty)?))*) => {
        $(fn $method<E>(self $(, _: $type)?) -> Result<(), E> {
            Ok(())
        })*
    };
}

impl<'de> Visitor<'de> for &mut Search {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    skip! { visit_unit() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str) }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let outer = self.path.len();
        for index in 0_usize.. {
            self.path += &format!("[{index}]");
            let item = items.next_element_seed(&mut *self)?;
            self.path.truncate(outer);
            if item.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let outer = self.path.len();
        let mut counts: HashMap<String, usize> = HashMap::new();
        while let Some(key) = entries.next_key::<String>()? {
            self.path += &format!(".{key}");
            let count = counts.entry(key).or_default();
            *count += 1;
            if *count == 2 && self.found.len() < MAX_FOUND {
                let path = excerpt(self.path.strip_prefix('.').unwrap_or(&self.path), MAX_PATH_CHARACTERS);
                self.found.push(format!("the key {path} is given twice; only its last value counts"));
            }
            entries.next_value_seed(&mut *self)?;
            self.path.truncate(outer);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn a_repeated_key_is_named_once_with_its_path() {
        let text = r#"{"a": 1, "b": [null, {"a": true, "c": {"d": -1, "\u0064": 0.5}}, {"a": "a"}], "a": 2, "a": 3}"#;
        let said = ["b[1].c.d", "a"].map(|path| format!("the key {path} is given twice; only its last value counts"));
        assert_eq!(repeated_keys(format!("\u{feff}{text}").as_bytes()), said);
    }

    #[test]
    fn every_repeated_key_of_a_random_text_is_found() {
        /// Returns a text, and the number of its repeated keys.
        fn draw(rng: &mut StdRng, depth: u32) -> (String, usize) {
            let (mut parts, mut counts, mut repeated) = (Vec::new(), [0; 3], 0);
            let is_object = rng.random_bool(0.7);
            for _ in 0..rng.random_range(0..=depth) {
                let ((value, inside), key) = (draw(rng, depth - 1), rng.random_range(0..counts.len()));
                counts[key] += 1;
                repeated += inside + usize::from(is_object && counts[key] == 2);
                parts.push(if is_object { format!("\"{key}\": {value}") } else { value });
            }
            let parts = parts.join(",");
            (if is_object { format!("{{{parts}}}") } else { format!("[{parts}]") }, repeated)
        }
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let (text, repeated) = draw(&mut rng, 4);
            assert_eq!(repeated_keys(text.as_bytes()).len(), repeated, "{text}");
            assert!(repeated_keys(&text.as_bytes()[..text.len() / 2]).len() <= repeated, "{text}");
        }
    }
}

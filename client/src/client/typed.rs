//! Values of one type, kept as JSON, which programs in any language read.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use memring_protocol::text::is_sendable_key;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Client;
use super::batch::{BatchError, Write};
use super::load::Loading;
use super::many::ManyError;
use super::span::CallSpan;
use crate::error::Error;
use crate::wire::answer::Value;
use crate::wire::exptime::exptime;

/// The maximum length of an error's reason, which may quote the stored value.
const REASON_CHARS_MAX: usize = 200;

/// A cache whose values are of type `T`: see [`Client::typed`]. It is cheap to clone.
pub struct Typed<T> {
    cache: Client,
    of: PhantomData<fn() -> T>,
}

impl Client {
    /// The same cache for values of a type that serde knows. They are stored as JSON, with the client flags 0.
    ///
    /// ```no_run
    /// # async fn example(cache: &memring_client::Client) -> Result<(), memring_client::Error> {
    /// use std::time::Duration;
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     name: String,
    /// }
    ///
    /// let users = cache.typed::<User>();
    /// users.set("user:1", &User { name: "Ann".to_owned() }, Duration::from_secs(600)).await?;
    /// let name = users.get("user:1").await?.map(|user| user.name);
    /// # Ok(())
    /// # }
    /// ```
    pub fn typed<T>(&self) -> Typed<T> {
        Typed { cache: self.clone(), of: PhantomData }
    }
}

impl<T: Serialize + DeserializeOwned> Typed<T> {
    /// The value of a key, if there is one.
    ///
    /// # Errors
    ///
    /// [`Error::Json`] also if the stored value is not a `T`.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        self.cache.get(key).await?.map(|value| value.json()).transpose()
    }

    /// Like [`Typed::get`], and gives the item this TTL.
    pub async fn get_and_touch(&self, key: impl AsRef<[u8]>, ttl: Duration) -> Result<Option<T>, Error> {
        self.cache.get_and_touch(key, ttl).await?.map(|value| value.json()).transpose()
    }

    /// Returns the values in the order of the keys, with `None` for a miss.
    ///
    /// # Errors
    ///
    /// If a key is invalid or could not be read, or its value is not a `T`. The error has the values of the others.
    pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<T>>, BatchError<Option<T>>> {
        // One invalid key would fail all keys of `Client::get_many`.
        let valid: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).filter(|key| is_sendable_key(key)).collect();
        let read = match self.cache.get_many(&valid).await {
            Ok(values) => values.into_iter().map(Ok).collect(),
            Err(error) => results_of(error),
        };

        let mut read = read.into_iter();
        let results = keys.iter().map(|key| {
            if !is_sendable_key(key.as_ref()) {
                return Err(Error::InvalidKey);
            }
            read.next().expect("each valid key has a result")?.map(|value| value.json()).transpose()
        });
        BatchError::check(results.collect())
    }

    /// Stores a value for so long, as [`exptime`] counts it.
    ///
    /// # Errors
    ///
    /// [`Error::Json`] also if JSON cannot express the value, such as a map whose keys are structs.
    pub async fn set(&self, key: impl AsRef<[u8]>, value: &T, ttl: Duration) -> Result<(), Error> {
        let key = key.as_ref();
        let json = to_json(key, value)?;
        self.cache.set_for(key, json, ttl).await
    }

    /// Stores values for so long: [`Client::set_many`] for a `T`.
    ///
    /// # Errors
    ///
    /// If any key has failed as in [`Typed::set`]. The others are stored.
    pub async fn set_many<K: AsRef<[u8]>>(&self, items: &[(K, T)], ttl: Duration) -> Result<(), BatchError<()>> {
        let keys: Vec<&[u8]> = items.iter().map(|(key, _)| key.as_ref()).collect();
        let exptime = exptime(ttl);

        let set = |index: usize| {
            let key = keys[index];
            let json = to_json(key, &items[index].1);
            Write {
                value_bytes: json.as_ref().map_or(0, Vec::len),
                future: async move { self.cache.set_in(CallSpan::none(), key, &json?, 0, exptime).await },
            }
        };
        self.cache.write_batch("set_many", &keys, set).await.map(drop)
    }

    /// The value of a key, or what `load` returns, which is then stored: [`Client::get_or_load`] for a `T`. A stored value of
    /// another type is loaded anew and replaced.
    ///
    /// # Errors
    ///
    /// Returns the error of `load` if that fails.
    pub async fn get_or_load<E>(
        &self,
        key: impl AsRef<[u8]>,
        loading: Loading,
        load: impl AsyncFnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let load = async || {
            let value = load().await?;
            // What JSON cannot express is not kept. The caller gets it all the same.
            let json = serde_json::to_vec(&value).ok().map(Bytes::from);
            Ok((value, json))
        };
        self.cache.load_as(key.as_ref(), loading, |json| serde_json::from_slice(json).ok(), load).await
    }
}

impl Value {
    /// The value as a type that serde knows, if it is JSON of this type.
    ///
    /// # Errors
    ///
    /// [`Error::Json`] if it is not.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let not = || format!("not a {}", type_name::<T>());
        serde_json::from_slice(&self.bytes).map_err(|error| json_error(&self.key, &not(), &error))
    }
}

fn results_of(error: ManyError) -> Vec<Result<Option<Value>, Error>> {
    let mut results: Vec<_> = error.values.into_iter().map(Ok).collect();
    for index in error.unread {
        results[index] = Err(error.source.duplicate());
    }
    results
}

fn to_json(key: &[u8], value: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| json_error(key, "cannot be JSON", &error))
}

fn json_error(key: &[u8], what: &str, error: &serde_json::Error) -> Error {
    let escape = |text: &str, chars_max| -> String {
        text.chars()
            .take(chars_max)
            .map(|letter| if letter.is_control() { letter.escape_default().to_string() } else { letter.into() })
            .collect()
    };
    let why = format!("{what}: {}", escape(&error.to_string(), REASON_CHARS_MAX));
    Error::Json { key: escape(&String::from_utf8_lossy(key), usize::MAX), why }
}

impl<T> Clone for Typed<T> {
    fn clone(&self) -> Self {
        self.cache.typed()
    }
}

impl<T> fmt::Debug for Typed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Typed").field("cache", &self.cache).field("of", &type_name::<T>()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct User {
        name: String,
        visits: u32,
    }

    fn value(bytes: &str) -> Value {
        Value { key: "user:1".into(), bytes: Bytes::copy_from_slice(bytes.as_bytes()), flags: 0, cas: None }
    }

    #[test]
    fn a_value_of_another_type_or_version_is_reported_with_its_key() {
        let ann = User { name: "Ann".to_owned(), visits: 3 };
        assert_eq!(value(r#"{"name":"Ann","visits":3,"more":true}"#).json::<User>().unwrap(), ann);
        for (bytes, why) in [
            (r#"{"name":"Ann"}"#, "missing field `visits` at line 1 column 14"),
            (r#"{"name":7}"#, "invalid type: integer `7`, expected a string at line 1 column 9"),
            ("hello", "expected value at line 1 column 1"),
            ("", "EOF while parsing a value at line 1 column 0"),
        ] {
            let error = value(bytes).json::<User>().unwrap_err();
            let expected = format!("user:1: not a {}: {why}", type_name::<User>());
            assert_eq!((error.to_string(), error.may_have_been_applied()), (expected, false));
        }
    }

    #[test]
    fn what_a_reason_quotes_neither_steers_a_terminal_nor_fills_it() {
        let long = format!(r#"{{"name":"\u001b[2J","visits":"\u001b[2J{}"}}"#, "x".repeat(100_000));
        let message = value(&long).json::<User>().unwrap_err().to_string();
        assert!(message.len() < 400 && !message.contains('\u{1b}'), "{message}");
        #[derive(Debug, Deserialize)]
        enum Colour {
            Red,
        }
        assert!(matches!(value(r#""Red""#).json(), Ok(Colour::Red)));
        let message = value(r#""\u001b[2J""#).json::<Colour>().unwrap_err().to_string();
        assert!(message.contains("unknown variant `\\u{1b}[2J`"), "{message}");
    }

    #[test]
    fn what_json_cannot_express_is_reported() {
        let error = serde_json::to_vec(&BTreeMap::from([((1, 2), 3)])).unwrap_err();
        let message = json_error(b"map", "cannot be JSON", &error).to_string();
        assert_eq!(message, "map: cannot be JSON: key must be a string");
    }
}

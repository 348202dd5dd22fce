//! A store in memory whose n-th call goes wrong.

use crate::error::{Error, Result};
use crate::store::{Created, Listing, Store};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// This call and all later ones fail: the store is down, or the caller was killed.
    Down,
    /// A read has one wrong bit.
    Flip,
    /// A read or a write loses its second half.
    Cut,
    /// A write succeeds and stores nothing; a read finds nothing.
    Forget,
}

#[derive(Default)]
pub struct Memory {
    pub objects: Mutex<BTreeMap<String, Vec<u8>>>,
    /// Reads of names that contain one of these texts are denied.
    pub denied: Mutex<Vec<String>>,
    /// With the number of calls that pass before it.
    fault: Mutex<Option<(Fault, i64)>>,
}

impl Memory {
    /// The result, and whether the work came as far as the fault.
    pub fn with_fault<T>(&self, fault: Fault, call: i64, work: impl FnOnce() -> T) -> (T, bool) {
        *self.fault.lock().unwrap() = Some((fault, call));
        (work(), self.fault.lock().unwrap().take().unwrap().1 < 0)
    }

    fn call(&self, name: &str) -> Result<Option<Fault>> {
        let mut held = self.fault.lock().unwrap();
        let Some((fault, left)) = held.as_mut() else { return Ok(None) };
        *left -= 1;
        match *fault {
            Fault::Down if *left < 0 => {
                Err(Error::Store { doing: "reach", name: name.into(), why: "it is down".into() })
            }
            fault => Ok((*left == -1).then_some(fault)),
        }
    }
}

impl Store for Memory {
    fn create(&self, name: &str, mut bytes: Vec<u8>) -> Result<Created> {
        match self.call(name)? {
            Some(Fault::Forget) => return Ok(Created::Now),
            Some(Fault::Cut) => bytes.truncate(bytes.len() / 2),
            _ => {}
        }
        let mut objects = self.objects.lock().unwrap();
        let created = if objects.contains_key(name) { Created::Before } else { Created::Now };
        objects.entry(name.into()).or_insert(bytes);
        Ok(created)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        if self.denied.lock().unwrap().iter().any(|part| name.contains(part)) {
            return Err(Error::Denied { doing: "read", name: name.into(), why: "InvalidObjectState".into() });
        }
        let (fault, objects) = (self.call(name)?, self.objects.lock().unwrap());
        let whole =
            objects.get(name).filter(|_| fault != Some(Fault::Forget)).ok_or(Error::Missing { name: name.into() })?;
        let part = range.map_or(Some(&whole[..]), |range| whole.get(range.start as usize..range.end as usize));
        let mut bytes =
            part.ok_or(Error::Store { doing: "read", name: name.into(), why: "no such range".into() })?.to_vec();
        let half = bytes.len() / 2;
        match fault {
            Some(Fault::Flip) => bytes[half] ^= 1,
            Some(Fault::Cut) => bytes.truncate(half),
            _ => {}
        }
        Ok(bytes)
    }

    fn list(&self, folder: &str, after: &str) -> Result<Listing> {
        self.call(folder)?;
        let objects = self.objects.lock().unwrap();
        let within = objects.iter().filter(|(name, _)| name.starts_with(folder) && name.as_str() > after);
        Ok(within.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.call(name)?;
        self.objects.lock().unwrap().remove(name);
        Ok(())
    }
}

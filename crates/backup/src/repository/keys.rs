//! Encryption, key files, and the creation and repair of a repository.

use aes256ctr_poly1305aes::aead::AeadInPlace;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Nonce, Tag};
use bytes::Bytes;

use super::documents::{ConfigFile, KeyFile, MacKey, MasterKey};
use super::{Files, if_intact};
use crate::error::{Error, ErrorKind};
use crate::id::Id;
use crate::job::{FormerKeys, Init, Initialized, Password, Rekey, Repair, Repaired};
use crate::layout::{CONFIG, FileKind};
use crate::link::to_json;
use crate::random::random_bytes;

/// The size of the nonce and the tag around every ciphertext.
pub const OVERHEAD: usize = 32;

const VERSION: u32 = 2;
const MAX_DOCUMENT_BYTES: u64 = 16 << 10;
const MAX_KEY_FILES: usize = 100;

/// restic requires an irreducible polynomial for its chunker. Orca's chunker does not use it.
const POLYNOMIAL: &str = "3da3358b4dc173";

/// The user name and the scrypt parameters of a key file.
struct Role {
    name: &'static str,
    n: u32,
    r: u32,
    p: u32,
}

/// OWASP's recommendation for 32 MiB of memory.
const OPERATOR: Role = Role { name: "operator", n: 1 << 15, r: 8, p: 3 };

/// A random password of 256 bits cannot be guessed at any speed.
const NODE: Role = Role { name: "orca", n: 1 << 10, r: 1, p: 1 };

/// A key for AES-256-CTR with Poly1305-AES.
pub struct Key([u8; 64]);

impl Key {
    fn from_master(master: &MasterKey) -> Option<Self> {
        let parts: [&[u8]; 3] = [&master.encrypt, &master.mac.k, &master.mac.r];
        parts.concat().try_into().ok().map(Self)
    }

    /// Runs scrypt, unless the file asks for more than 128 MiB or an excessive time.
    fn from_password(file: &KeyFile, password: &Password) -> Option<Self> {
        let blocks = u64::from(file.n) * u64::from(file.r);
        if !(1..=1 << 20).contains(&blocks) || file.r > 64 || file.p > 64 {
            return None;
        }

        let params = scrypt::Params::new(file.n.ilog2() as u8, file.r, file.p).ok()?;
        let mut key = [0; 64];
        scrypt::scrypt(password.0.as_bytes(), &file.salt, &params, &mut key).ok()?;
        Some(Self(key))
    }

    fn cipher(&self) -> Aes256CtrPoly1305Aes {
        Aes256CtrPoly1305Aes::new(&aes256ctr_poly1305aes::Key::from(self.0))
    }

    pub fn seal(&self, plain: &[u8]) -> Result<Vec<u8>, Error> {
        let nonce = random_bytes::<16>()?;
        let mut sealed = Vec::with_capacity(plain.len() + OVERHEAD);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);

        let tag = self.cipher().encrypt_in_place_detached(&Nonce::from(nonce), &[], &mut sealed[nonce.len()..]);
        sealed.extend_from_slice(&tag.map_err(Error::failed)?);
        Ok(sealed)
    }

    pub fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<16>()?;
        let (ciphertext, tag) = rest.split_last_chunk::<16>()?;
        let mut plain = ciphertext.to_vec();
        self.cipher().decrypt_in_place_detached(&Nonce::from(*nonce), &[], &mut plain, &Tag::from(*tag)).ok()?;
        Some(plain)
    }

    /// Derives the secret number that the chunker assigns to a byte.
    pub fn gear(&self, byte: u8) -> u64 {
        let half = |half: u8| {
            let Id([a, b, c, d, ..]) = Id::of(&[self.0.as_slice(), b"gear", &[byte, half]].concat());
            u64::from(u32::from_le_bytes([a, b, c, d]))
        };
        (half(0) << 32) | half(1)
    }
}

/// The files that open a repository.
struct Keyring {
    config: Option<Bytes>,
    /// The cheapest come first.
    files: Vec<(Id, KeyFile)>,
    corrupt: Vec<Id>,
}

impl Keyring {
    fn load(files: &Files) -> Result<Self, Error> {
        let mut keyring = Self {
            config: if_intact(files.read(CONFIG, 0..MAX_DOCUMENT_BYTES))?,
            files: Vec::new(),
            corrupt: Vec::new(),
        };
        for id in files.list(FileKind::Key)?.into_keys().take(MAX_KEY_FILES) {
            let data = if_intact(files.load(FileKind::Key, id, MAX_DOCUMENT_BYTES))?;
            match data.and_then(|data| serde_json::from_slice::<KeyFile>(&data).ok()) {
                Some(file) => keyring.files.push((id, file)),
                None => keyring.corrupt.push(id),
            }
        }

        keyring.files.sort_by_key(|(_, file)| file.n);
        Ok(keyring)
    }

    /// Finds a key file that the password opens, and whose master key opens the config.
    fn find(&self, password: &Password) -> Result<(Id, MasterKey), Error> {
        let mut error = Error::new(ErrorKind::WrongPassword, "wrong password: it opens none of the repository's keys");
        for (id, file) in &self.files {
            let plain = Key::from_password(file, password).and_then(|key| key.open(&file.data));
            let Some(master) = plain.and_then(|plain| serde_json::from_slice::<MasterKey>(&plain).ok()) else {
                continue;
            };

            match self.check_config(&usable(&master)?) {
                Ok(()) => return Ok((*id, master)),
                Err(reason) => error = reason,
            }
        }
        Err(error)
    }

    /// Returns the master key that either password yields.
    fn recover(&self, passwords: &Init) -> Result<Option<MasterKey>, Error> {
        for password in [&passwords.password, &passwords.operator_password] {
            match self.find(password) {
                Ok((_, master)) => return Ok(Some(master)),
                Err(error) if error.kind == ErrorKind::Invalid => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Returns whether an intact key file is meant for a person's password.
    fn has_operator_key(&self) -> bool {
        self.files.iter().any(|(_, file)| file.n != NODE.n)
    }

    fn check_config(&self, key: &Key) -> Result<(), Error> {
        let Some(sealed) = &self.config else { return Ok(()) };
        match key.open(sealed).and_then(|plain| serde_json::from_slice::<ConfigFile>(&plain).ok()) {
            Some(config) if config.version == VERSION => Ok(()),
            Some(config) => Err(Error::invalid(format!("repository version {} is not supported", config.version))),
            None => Err(Error::damaged("the file config of the repository is corrupt")),
        }
    }
}

fn new_master_key() -> Result<MasterKey, Error> {
    let mac = MacKey { k: random_bytes::<16>()?.to_vec(), r: random_bytes::<16>()?.to_vec() };
    Ok(MasterKey { mac, encrypt: random_bytes::<32>()?.to_vec() })
}

fn usable(master: &MasterKey) -> Result<Key, Error> {
    Key::from_master(master).ok_or_else(|| Error::damaged("the master key of the repository is malformed"))
}

/// Returns the master key.
pub fn unlock(files: &Files, password: &Password) -> Result<Key, Error> {
    let keyring = Keyring::load(files)?;
    if keyring.config.is_none() {
        return Err(Error::new(ErrorKind::NotFound, "the repository does not exist in the backup target"));
    }
    usable(&keyring.find(password)?.1)
}

/// Writes whichever of the operator's key, the config and the random key are missing, in this order.
pub fn init(files: &Files, job: &Init) -> Result<Initialized, Error> {
    let mut keyring = Keyring::load(files)?;
    let (new_key, master) = if keyring.config.is_none() && keyring.files.is_empty() {
        let master = new_master_key()?;
        (Some(add_key(files, &master, &job.operator_password, &OPERATOR)?), master)
    } else {
        (None, keyring.find(&job.operator_password)?.1)
    };

    if keyring.config.is_none() {
        let written = write_config(files, &master);
        if written.as_ref().is_err_and(|error| error.kind == ErrorKind::Exists) {
            // Another leader was faster. restic fails if it finds a key that does not belong to the config.
            if Keyring::load(files)?.check_config(&usable(&master)?).is_err() {
                files.delete(FileKind::Key, new_key)?;
            }
        }
        written?;
    }

    keyring.files.retain(|(_, file)| file.n == NODE.n);
    let id = match keyring.find(&job.password) {
        Ok((id, _)) => id,
        Err(_) => add_key(files, &master, &job.password, &NODE)?,
    };
    Ok(Initialized { key_id: id.to_string() })
}

/// Replaces the config and the key files where necessary. Returns `None` if no key is left.
pub fn repair(files: &Files, job: &Repair) -> Result<Option<Repaired>, Error> {
    let Init { operator_password, password } = &job.passwords;
    let mut keyring = Keyring::load(files)?;
    let mut master = keyring.recover(&job.passwords)?;
    let is_config_suspect = master.is_none() && keyring.config.is_some();
    if is_config_suspect {
        keyring.config = None;
        master = keyring.recover(&job.passwords)?;
    }

    let Some(master) = master else {
        // Another password still opens such a repository, so it is not lost.
        let foreign = Error::new(
            ErrorKind::WrongPassword,
            "the repository's only intact keys are for another password: add the target's with `restic key add`",
        );
        return if keyring.has_operator_key() { Err(foreign) } else { Ok(None) };
    };

    let mut parts = Vec::new();
    if is_config_suspect {
        files.move_to_lost(CONFIG)?;
    }
    if keyring.config.is_none() {
        write_config(files, &master)?;
        parts.push("the config".to_owned());
    }

    let admits_operator =
        if job.is_thorough { keyring.find(operator_password).is_ok() } else { keyring.has_operator_key() };
    if !admits_operator {
        add_key(files, &master, operator_password, &OPERATOR)?;
    }
    let found = keyring.find(password).ok().map(|(id, _)| id);
    let id = found.map_or_else(|| add_key(files, &master, password, &NODE), Ok)?;

    // restic stops at a key file that it cannot parse.
    keyring.corrupt.iter().try_for_each(|id| files.move_to_lost(&FileKind::Key.name(*id)))?;
    if !admits_operator || found.is_none() || !keyring.corrupt.is_empty() {
        parts.push("the key files".to_owned());
    }
    Ok(Some(Repaired { key_id: id.to_string(), parts }))
}

/// Adds a key for the operator's new password, and only then deletes those of former ones.
pub fn rekey(files: &Files, job: &Rekey) -> Result<(), Error> {
    let keyring = Keyring::load(files)?;
    let own = match keyring.find(&job.password) {
        Ok((id, _)) => id,
        Err(error) => {
            let (_, master) = job.known.iter().find_map(|password| keyring.find(password).ok()).ok_or(error)?;
            add_key(files, &master, &job.password, &OPERATOR)?
        }
    };
    if job.former_keys == FormerKeys::Keep {
        return Ok(());
    }

    // restic records a hostname in the keys that it adds.
    let is_ours = |file: &KeyFile| file.username.as_deref() == Some(OPERATOR.name) && file.hostname.is_none();
    let former = keyring.files.iter().filter(|(id, file)| *id != own && is_ours(file));
    files.delete(FileKind::Key, Vec::from_iter(former.map(|(id, _)| *id)))
}

fn write_config(files: &Files, master: &MasterKey) -> Result<(), Error> {
    let config = ConfigFile { version: VERSION, id: Id(random_bytes()?), chunker_polynomial: POLYNOMIAL.to_owned() };
    files.write(CONFIG, usable(master)?.seal(&to_json(&config)?)?)
}

fn add_key(files: &Files, master: &MasterKey, password: &Password, role: &Role) -> Result<Id, Error> {
    let mut file = KeyFile {
        hostname: None,
        username: Some(role.name.to_owned()),
        created: None,
        kdf: "scrypt".to_owned(),
        n: role.n,
        r: role.r,
        p: role.p,
        data: Vec::new(),
        salt: random_bytes::<64>()?.to_vec(),
    };

    let key = Key::from_password(&file, password).ok_or_else(|| Error::failed("cannot derive a key with scrypt"))?;
    file.data = key.seal(&to_json(master)?)?;
    files.save(FileKind::Key, to_json(&file)?)
}

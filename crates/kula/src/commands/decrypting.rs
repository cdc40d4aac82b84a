//! Opens folders of a data directory for the offline tools, with the key of the directory or snapshot that they lie in.

use kula_disk::{
    Disk, OsDisk,
    encrypted::{self, KeyFile},
};
use kula_node::{
    StartError,
    config::EncryptionSection,
    encryption::{
        self, EncryptionError, MasterKeys,
        convert::{STAGING, check_finished},
    },
};
use std::{path::Path, sync::Arc};

/// Folders from a snapshot's shard up to the data directory, because an unfinished snapshot has no key file yet.
const LEVELS: usize = 4;

/// The key file and the master key; None for files that are not encrypted.
pub struct Opener(Option<(KeyFile, MasterKeys)>);

impl Opener {
    /// `key` is in the form of the setting `encryption.key`, and is read only if the files need it.
    pub fn of(folder: &Path, key: Option<&str>) -> Result<Opener, StartError> {
        let plain = OsDisk::open(folder).map_err(StartError::Directory)?;
        let above = || std::iter::successors(Some(folder.to_path_buf()), |folder| Some(folder.join(".."))).take(LEVELS);
        // The files of a directory that is being converted have two keys.
        above().filter_map(|folder| OsDisk::open(&folder).ok()).try_for_each(|disk| match check_finished(&disk) {
            Err(EncryptionError::Mark(_)) => Ok(()),
            checked => checked,
        })?;
        let mut names = plain.list("").map_err(StartError::Directory)?;
        names.retain(|name| name != STAGING);
        // An unfinished snapshot has files only in its shards' folders.
        let inside = |name: &String| {
            Vec::from_iter(plain.list(name).unwrap_or_default().iter().map(|it| format!("{name}/{it}")))
        };
        let mut all = names.iter().cloned().chain(names.iter().flat_map(inside));
        let has_encrypted_file = all.any(|name| encrypted::is_encrypted(&plain, &name) == Ok(true));
        if !has_encrypted_file {
            return Ok(Opener(None));
        }
        let mut files = above().filter_map(|folder| KeyFile::read(&OsDisk::open(&folder).ok()?, "").transpose());
        let file = files.next().ok_or(EncryptionError::NoKeyFile)?.map_err(EncryptionError::from)?;
        let section =
            EncryptionSection { key: key.unwrap_or_default().to_owned().into(), ..EncryptionSection::default() };
        section.check()?;
        Ok(Opener(Some((file, MasterKeys::load(&section)?))))
    }

    pub fn open(&self, folder: &Path) -> Result<Arc<dyn Disk>, StartError> {
        let plain = Arc::new(OsDisk::open(folder).map_err(StartError::Directory)?);
        match &self.0 {
            Some((file, keys)) => Ok(encryption::decrypted(plain, file, keys)?),
            None => Ok(plain),
        }
    }
}

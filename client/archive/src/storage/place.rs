//! One type for both kinds of storage. Without it, all commands for archives would be compiled twice.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::{Bucket, Directory, Listed, Storage, Upload};
use crate::format::{Folder, Name};

/// A directory or a bucket.
#[derive(Debug)]
pub(crate) enum Place {
    Directory(Directory),
    Bucket(Box<Bucket>),
}

/// A file that is being written to a [`Place`].
#[derive(Debug)]
pub(crate) enum PlaceUpload {
    Directory(<Directory as Storage>::Upload),
    Bucket(<Bucket as Storage>::Upload),
}

impl Storage for Place {
    type Upload = PlaceUpload;

    async fn prepare(&self) -> io::Result<()> {
        match self {
            Place::Directory(directory) => directory.prepare().await,
            Place::Bucket(bucket) => bucket.prepare().await,
        }
    }

    async fn tidy(&self) -> io::Result<()> {
        match self {
            Place::Directory(directory) => directory.tidy().await,
            Place::Bucket(bucket) => bucket.tidy().await,
        }
    }

    async fn free_inodes(&self) -> Option<u64> {
        match self {
            Place::Directory(directory) => directory.free_inodes().await,
            Place::Bucket(bucket) => bucket.free_inodes().await,
        }
    }

    async fn create(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        match self {
            Place::Directory(directory) => directory.create(name, bytes).await,
            Place::Bucket(bucket) => bucket.create(name, bytes).await,
        }
    }

    async fn replace(&self, name: Name, bytes: Bytes) -> io::Result<()> {
        match self {
            Place::Directory(directory) => directory.replace(name, bytes).await,
            Place::Bucket(bucket) => bucket.replace(name, bytes).await,
        }
    }

    async fn upload(&self, name: Name) -> io::Result<PlaceUpload> {
        match self {
            Place::Directory(directory) => directory.upload(name).await.map(PlaceUpload::Directory),
            Place::Bucket(bucket) => bucket.upload(name).await.map(PlaceUpload::Bucket),
        }
    }

    async fn read(&self, name: Name, range: Range<u64>) -> io::Result<Bytes> {
        match self {
            Place::Directory(directory) => directory.read(name, range).await,
            Place::Bucket(bucket) => bucket.read(name, range).await,
        }
    }

    async fn list(&self, folder: Folder, numbers: Range<u64>) -> io::Result<Vec<Listed>> {
        match self {
            Place::Directory(directory) => directory.list(folder, numbers).await,
            Place::Bucket(bucket) => bucket.list(folder, numbers).await,
        }
    }

    async fn delete(&self, folder: Folder, numbers: Vec<u64>) -> io::Result<()> {
        match self {
            Place::Directory(directory) => directory.delete(folder, numbers).await,
            Place::Bucket(bucket) => bucket.delete(folder, numbers).await,
        }
    }
}

impl Upload for PlaceUpload {
    async fn push(&mut self, part: Bytes) -> io::Result<()> {
        match self {
            PlaceUpload::Directory(upload) => Upload::push(upload, part).await,
            PlaceUpload::Bucket(upload) => Upload::push(upload, part).await,
        }
    }

    async fn complete(&mut self) -> io::Result<()> {
        match self {
            PlaceUpload::Directory(upload) => Upload::complete(upload).await,
            PlaceUpload::Bucket(upload) => Upload::complete(upload).await,
        }
    }

    async fn abort(self) {
        match self {
            PlaceUpload::Directory(upload) => Upload::abort(upload).await,
            PlaceUpload::Bucket(upload) => Upload::abort(upload).await,
        }
    }
}

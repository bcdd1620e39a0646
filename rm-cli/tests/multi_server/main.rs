//! Tests of clusters and of transactions that involve several `rmd` processes.

#[cfg(feature = "etcd")]
mod cluster;
#[cfg(feature = "etcd")]
mod connections;
#[cfg(feature = "etcd")]
mod full_etcd;
#[cfg(all(feature = "etcd", feature = "http"))]
mod http_cluster;
#[cfg(all(feature = "etcd", feature = "http"))]
mod http_locks;
#[cfg(feature = "etcd")]
mod leaders;
#[cfg(all(feature = "etcd", feature = "http"))]
mod maintenance;
#[cfg(feature = "etcd")]
mod other_services;
#[cfg(all(feature = "etcd", feature = "http"))]
mod outside;
#[cfg(feature = "objects")]
mod partitions;
#[cfg(all(feature = "etcd", feature = "http"))]
mod queries;
mod txn;
#[cfg(all(feature = "etcd", feature = "objects"))]
mod volumes;

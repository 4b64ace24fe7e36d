// Hidden first lines of the examples in this crate's documentation: a server for the example. Every example
// includes this file, so that it shows only what a program would contain and can still run.

/// Server of one node with its own directory. Dropping it stops the server and removes the directory.
struct Example {
    server: Option<raftkv_server::testing::TestServer>,
    _directory: tempfile::TempDir,
}

impl Example {
    fn start() -> Example {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let server = raftkv_server::testing::TestServer::start(&directory.path().join("node1"), "", |_| {});
        Example {
            server: Some(server.expect("the server starts")),
            _directory: directory,
        }
    }

    /// Returns a client for this server. It replaces the client that the reader sees,
    /// whose server has a fixed port.
    fn client(&self) -> raftkv_client::Client {
        let server = self.server.as_ref().expect("it runs");
        let builder = raftkv_client::Client::builder().endpoints([server.native_address().to_string()]);
        builder.timeout(std::time::Duration::from_secs(30)).build().expect("an endpoint")
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.stop().expect("the server stops");
        }
    }
}

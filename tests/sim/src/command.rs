//! The real brokerctl, which runs beside a node and uses its admin socket.

use std::cell::RefCell;
use std::ffi::OsString;
use std::rc::Rc;

use crate::world::World;

pub(crate) struct Command(Rc<RefCell<Option<Output>>>);

pub(crate) struct Output {
    pub(crate) code: u8,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: String,
}

impl Command {
    pub(crate) fn start(world: &mut World, node: usize, line: &str) -> Self {
        let endpoint = format!("unix:{}/admin.sock", world.nodes[node].directory.display());
        let words = ["brokerctl", "--endpoint", &endpoint, "-o", "json"].into_iter().chain(line.split(' '));
        let arguments: Vec<OsString> = words.map(OsString::from).collect();
        let output = Rc::new(RefCell::new(None));
        let result = output.clone();
        world.with_process(node, |process| {
            process.spawn(async move { drop(result.replace(Some(run(arguments).await))) })
        });
        Self(output)
    }

    /// `None` until the command has ended.
    pub(crate) fn take_output(&self) -> Option<Output> {
        self.0.take()
    }
}

async fn run(arguments: Vec<OsString>) -> Output {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let mut streams = brokerctl::Streams { out: &mut stdout, err: &mut stderr, is_terminal: false };
    let code = brokerctl::run(arguments, &mut streams).await;
    Output { code, stdout, stderr: String::from_utf8_lossy(&stderr).trim_end().to_owned() }
}

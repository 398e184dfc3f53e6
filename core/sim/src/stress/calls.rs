//! Single requests of a run, and their answers.

use super::{GRACE, NEMESIS, Stress};
use crate::{
    client::ClientRequest,
    host::{Happened, Received},
};

impl Stress {
    pub(crate) fn call(&mut self, host: usize, ask: &ClientRequest) -> Result<Received, String> {
        let request = self.send(host, ask);
        self.answer(host, request, ask)
    }

    /// Sends a request that the model of the clients does not know, and demands this status.
    pub(crate) fn expect_status(
        &mut self,
        host: usize,
        ask: &ClientRequest,
        status: u16,
    ) -> Result<Received, String> {
        let received = self.call(host, ask)?;
        if received.head.status == status && received.complete {
            return Ok(received);
        }
        let text = String::from_utf8_lossy(&received.body[..received.body.len().min(300)]);
        Err(format!(
            "{ask:?} to host {host} was answered {} and not {status}, or broke off: {text}",
            received.head.status
        ))
    }

    pub(super) fn answer(
        &mut self,
        host: usize,
        request: u64,
        ask: &ClientRequest,
    ) -> Result<Received, String> {
        let end = self.cluster.world.now.after(GRACE);
        while self.cluster.world.now < end {
            let happened = self.cluster.step().ok_or("nothing happens any more")?;
            for happened in happened {
                match happened {
                    Happened::Answered(answered, received) if answered == request => {
                        self.routes.remove(&request);
                        return received.ok_or_else(|| format!("{ask:?} was broken off"));
                    }
                    Happened::Answered(request, received) => self.answered(request, received),
                    Happened::Wake(number) if number >= NEMESIS => self.trouble(number)?,
                    Happened::Wake(client) => self.idle.push(client),
                }
            }
        }
        Err(format!("{ask:?} to host {host} is not answered"))
    }

    /// Retries a request until it succeeds.
    pub(crate) fn insist(&mut self, ask: &ClientRequest) -> Result<(), String> {
        let end = self.cluster.world.now.after(GRACE);
        loop {
            let request = self.send(0, ask);
            self.clients.sent(request, 0, ask.clone(), true);
            let received = self.answer(0, request, ask)?;
            self.clients.answered(request, Some(received.clone()));
            if received.head.status / 100 == 2 {
                return Ok(());
            }
            if self.cluster.world.now >= end {
                let text = String::from_utf8_lossy(&received.body).into_owned();
                return Err(format!("{ask:?} was answered {}: {text}", received.head.status));
            }
        }
    }
}

//! Network faults for scripts, which use this program through `tests/clients/injector.py`.
//!
//! `ports PORT...` starts a proxy for each loopback port, and prints the proxies' ports. `packets NODES` creates a
//! network, and prints `HOST=NAMESPACE_FILE` for each node. Then each input line `DELAY_MS LOSS_PERCENT [NODE NODE]`
//! sets all links, or the one between two nodes, and gets the reply `ok`. The program ends with its input.

use larder_test_network::{FaultProxy, Route};
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;
use std::{env, io, iter};

fn main() -> Result<(), Box<dyn Error>> {
    let numbers: Vec<u16> = env::args().skip(2).map(|word| word.parse()).collect::<Result<_, _>>()?;
    match (env::args().nth(1).as_deref(), &numbers[..]) {
        (Some("ports"), targets) => {
            let mut proxies: Vec<FaultProxy> = Vec::new();
            for &port in targets {
                let mut candidates = iter::repeat_with(|| FaultProxy::to(SocketAddr::from(([127, 0, 0, 1], port))));
                // The port of a target is free until that target starts.
                proxies.extend(candidates.find(|proxy| !targets.contains(&proxy.address().port())));
            }
            let ports = proxies.iter().map(|proxy| proxy.address().port().to_string());
            serve(ports, |route, _| proxies.iter().for_each(|proxy| proxy.set(route)))
        }
        #[cfg(target_os = "linux")]
        (Some("packets"), &[nodes]) => {
            use std::os::fd::AsRawFd;
            let network = larder_test_network::Network::new(nodes.into(), 1500, std::path::Path::new("ip"))?;
            let file = |node| format!("/proc/{}/fd/{}", std::process::id(), network.namespace(node).as_raw_fd());
            let hosts = (0..network.nodes()).map(|node| format!("{}={}", network.address(node).ip(), file(node)));
            serve(hosts, |route, pair| match *pair {
                [one, other] => network.set_both(one, other, route),
                _ => network.set_between_nodes(route),
            })
        }
        _ => Err("expected `ports PORT...` or, on Linux, `packets NODES`".into()),
    }
}

fn serve(endpoints: impl Iterator<Item = String>, set: impl Fn(Route, &[usize])) -> Result<(), Box<dyn Error>> {
    println!("{}", endpoints.collect::<Vec<_>>().join(" "));
    for line in io::stdin().lines() {
        let numbers: Vec<usize> = line?.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        let ([delay_ms, loss_percent] | [delay_ms, loss_percent, _, _]) = numbers[..] else {
            return Err("expected `DELAY_MS LOSS_PERCENT [NODE NODE]`".into());
        };
        set(Route { delay: Duration::from_millis(delay_ms as u64), loss_percent }, &numbers[2..]);
        println!("ok");
    }
    Ok(())
}

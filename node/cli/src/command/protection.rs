//! `holdline protection`: overload control, per-source rate limiter and bans of the responding
//! node.

use holdline_api as api;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

pub(crate) fn run(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(view) = target.fetch(api::show_protection(), output)? else { return Ok(()) };
    let overload = &view.overload;
    let state = match overload.cps_limit {
        None => "is not overloaded".to_owned(),
        Some(rate) => format!("is overloaded: new calls are limited to {rate} CPS"),
    };
    output.line(&format!("node {} {state}", view.node))?;
    output.line(&format!(
        "  recent minimum delays: message queue {}, timers {}, commits {}",
        millis(overload.queue_us),
        millis(overload.lag_us),
        millis(overload.commit_us)
    ))?;
    output.line(&format!(
        "  new calls since startup: {} admitted, {} rejected; {} emergency calls",
        view.calls_admitted, view.calls_rejected, view.emergency_calls
    ))?;
    let limiter = match view.max_sources {
        0 => "per-source rate limiter: off".to_owned(),
        most => {
            format!("per-source rate limiter: tracking {} of at most {most} sources", view.sources)
        }
    };
    output.line(&format!("  {limiter}"))?;
    output.line(&format!("  active bans: {}", view.bans))?;
    if !view.leases.is_empty() {
        output
            .line("  rate limit tokens leased since startup, for requests other than new calls:")?;
        output.table(&view.leases)?;
    }
    Ok(())
}

fn millis(us: u64) -> String {
    format!("{}.{} ms", us / 1000, us % 1000 / 100)
}

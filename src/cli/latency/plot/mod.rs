//! `ringlog latency plot`: draws HdrHistogram logs as SVG or PNG.

mod background;
mod canvas;
mod chart;
mod draw;
pub(crate) mod lines;
mod read;
mod text;

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use read::Run;
use ringlog_client::failure::Failure;
use ringlog_client::output::print_line;
use ringlog_machine::base::escape;
use ringlog_platform::input;

/// Options of `ringlog latency plot`.
#[derive(Args, Debug)]
pub struct PlotArgs {
    /// HdrHistogram logs, one per run; the legend shows their file names
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Output file; its extension, .svg or .png, selects the format
    #[arg(long, short, value_name = "FILE", default_value = "latency.svg")]
    out: PathBuf,
    /// Title of the plot, such as the workload [default: derived from the logs]
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
    /// API to plot, such as Produce or Fetch [default: the API with the most requests]
    #[arg(long, value_name = "NAME")]
    api: Option<String>,
    /// Width in pixels
    #[arg(long, value_name = "N", default_value_t = 1200, value_parser = clap::value_parser!(i32).range(400..=8000))]
    width: i32,
}

/// Draws the plot and prints the name of its file.
pub fn run(args: &PlotArgs) -> Result<(), Failure> {
    let runs = args.files.iter().map(|file| read_run(args, file)).collect::<Result<Vec<Run>, Failure>>()?;
    let canvas = draw::plot(args.width, args.title.as_deref(), &runs);
    let out = args.out.display();
    let written = match args.out.extension().and_then(|extension| extension.to_str()) {
        Some("svg") => fs::write(&args.out, canvas.svg()).map_err(Into::into),
        Some("png") => canvas.write_png(&args.out),
        _ => {
            return Err(Failure::usage(format!(
                "unknown image format of {out}; --out must end in .svg or .png"
            )));
        }
    };
    written.map_err(|error| Failure::failed(format!("cannot write {out}: {error}")))?;
    print_line(&out.to_string())
}

fn read_run(args: &PlotArgs, file: &Path) -> Result<Run, Failure> {
    let failed =
        |cause: &str| Failure::failed(escape::terminal(&format!("cannot plot {}: {cause}", file.display())));
    let log = input::read_file(file, input::DATA_FILE_MIB).map_err(|error| failed(&error.to_string()))?;
    // Files of the same name are told apart by their paths.
    let is_unique = args.files.iter().filter(|other| other.file_stem() == file.file_stem()).count() == 1;
    let name = file.file_stem().filter(|_| is_unique).unwrap_or(file.as_os_str());
    read::run(name.to_string_lossy().into_owned(), &log, args.api.as_deref()).map_err(|cause| failed(&cause))
}

//! A child process of this binary. Its output goes to files, so that it never blocks on a pipe.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::{env, io};

use ringlog_client::failure::Failure;

/// Dropping it kills the process and waits for its end.
pub(super) struct Process {
    name: String,
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Process {
    /// Runs `ringlog` in `dir`. `name` stands for the process in errors and in the names of its files.
    pub(super) fn start<'a>(
        name: &str,
        dir: &Path,
        args: impl Iterator<Item = &'a str>,
    ) -> Result<Process, Failure> {
        let [stdout, stderr] = ["out", "err"].map(|extension| dir.join(name).with_extension(extension));
        let spawn = || -> io::Result<Child> {
            let mut command = Command::new(env::current_exe()?);
            // The environment can name the directories, peers and credentials of a real cluster.
            let variables = env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH");
            command.args(args).env_clear().envs(variables).current_dir(dir);
            end_with_parent(&mut command);
            command.stdin(Stdio::null()).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?).spawn()
        };
        let child = spawn().map_err(|error| Failure::failed(format!("cannot start the {name}: {error}")))?;
        Ok(Process { name: name.to_owned(), child, stdout, stderr })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its standard output so far.
    pub(super) fn output(&self) -> Result<String, Failure> {
        fs::read_to_string(&self.stdout).map_err(|error| Failure::unreadable(&self.stdout, &error))
    }

    /// Whether it has exited successfully. Any other end is an error.
    pub(super) fn has_finished(&mut self) -> Result<bool, Failure> {
        match self.child.try_wait() {
            Ok(Some(status)) if !status.success() => Err(self.failure(status)),
            Ok(status) => Ok(status.is_some()),
            Err(error) => Err(Failure::failed(format!("cannot wait for the {}: {error}", self.name))),
        }
    }

    /// Makes a load generator stop and report what it has measured.
    pub(super) fn terminate(&mut self) {
        // Until the child is reaped, no other process can have its id.
        if let Ok(None) = self.child.try_wait() {
            // SAFETY: the call takes no pointers.
            unsafe { libc::kill(self.id() as i32, libc::SIGTERM) };
        }
    }

    fn failure(&self, status: ExitStatus) -> Failure {
        let log = fs::read_to_string(&self.stderr).unwrap_or_default();
        let message = log.lines().next_back().filter(|_| status.code().is_some());
        let cause =
            message.map_or(status.to_string(), |line| line.trim_start_matches("ringlog: ").to_owned());
        Failure::failed(format!("the {} failed: {cause}", self.name))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Makes the kernel kill the child if the sweep is killed. Otherwise a load would go on without a limit on its space.
fn end_with_parent(command: &mut Command) {
    // SAFETY: the closure makes one system call without pointers, and neither allocates nor locks.
    unsafe {
        command.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong);
            Ok(())
        });
    }
}

//! Asks git about the checkout in one directory. Without git or a checkout, the answers are empty.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) struct Checkout {
    git_dir: PathBuf,
}

impl Checkout {
    /// Does not search above `top`: an unpacked archive may lie in an unrelated repository.
    pub(crate) fn at(top: &Path) -> Self {
        Self { git_dir: top.join(".git") }
    }

    pub(crate) fn head(&self) -> Option<String> {
        self.git(&["rev-parse", "--verify", "HEAD"])
    }

    /// The files of which at least one changes or disappears when the head moves.
    pub(crate) fn head_files(&self) -> Vec<String> {
        let mut files: Vec<String> =
            ["HEAD", "reftable/tables.list"].iter().filter_map(|name| self.file(name)).collect();

        if let Some(branch) = self.git(&["symbolic-ref", "HEAD"]) {
            // A packed branch has no file until it moves, and the log can be switched off.
            files.extend([&branch, "logs/HEAD", "index"].iter().find_map(|name| self.file(name)));
        }
        files
    }

    fn file(&self, name: &str) -> Option<String> {
        self.git(&["rev-parse", "--git-path", name]).filter(|path| File::open(path).is_ok())
    }

    fn git(&self, arguments: &[&str]) -> Option<String> {
        let mut git = Command::new("git");
        // In a hook, git's variables can name another repository.
        git.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));

        let output = git.arg("--git-dir").arg(&self.git_dir).args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use memring_launcher::prerequisite::has_program;

    use super::*;

    /// A repository with one commit, which is removed on drop.
    struct Repository(PathBuf);

    impl Repository {
        fn new(name: &str) -> Option<Self> {
            let top = std::env::temp_dir().join(format!("memring-commit-{}-{name}", std::process::id()));
            let repository = has_program("git").then(|| Self(top))?;
            fs::create_dir_all(repository.0.join("below")).expect("made");

            repository.run("init");
            repository.run("commit --allow-empty -m first");
            Some(repository)
        }

        fn run(&self, command: &str) {
            let mut arguments = vec!["-C", self.0.to_str().expect("text")];
            arguments.extend("-c user.name=test -c user.email=test@example.org".split(' '));
            arguments.extend(command.split(' '));
            Checkout::at(&self.0).git(&arguments).expect(command);
        }
    }

    impl Drop for Repository {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0).expect("removed");
        }
    }

    #[test]
    fn a_linked_work_tree_has_a_commit_and_a_plain_subdirectory_has_none() {
        let Some(repository) = Repository::new("nested") else { return };
        repository.run("worktree add linked");

        assert!(Checkout::at(&repository.0.join("linked")).head().is_some());
        assert_eq!(Checkout::at(&repository.0.join("below")).head(), None);
    }

    #[test]
    fn a_new_commit_changes_one_of_the_files() {
        let Some(repository) = Repository::new("moved") else { return };
        for preparation in ["status", "pack-refs --all", "checkout --detach"] {
            repository.run(preparation);
            let files = Checkout::at(&repository.0).head_files();
            let contents = || files.iter().map(|file| fs::read(file).ok()).collect::<Vec<_>>();

            let before = contents();
            repository.run("commit --allow-empty -m next");
            assert_ne!(contents(), before, "after {preparation}");
        }
    }
}

//! The kinds of requirement, and what a test gets for each.

use std::path::PathBuf;

use super::probes::{self, program};
use crate::tools::Tool;

/// Something that a machine may lack.
pub enum Requirement {
    /// Programs of the system. The test finds them on `PATH`.
    Programs(&'static [&'static str]),
    /// A tool that xtask installs. The test finds it through the tool's variable.
    Tool(Tool),
    /// A tool that runs in Node.js. The test also gets `node`.
    NodeTool(Tool),
    /// A part of a program that is installed separately. Other tests find its `file` empty.
    Feature { file: &'static str, probe: Check },
    /// Root, with these of the [`GUARDED_CAPABILITIES`] and the programs that use them.
    Privilege { capabilities: &'static [&'static str], programs: &'static [&'static str], probe: Check },
    /// A property of the machine that cannot be withheld from other tests.
    Probe(Check),
}

type Check = fn() -> anyhow::Result<()>;

/// The capabilities that root often cannot use, for example in a container. A test has only those that it declares.
pub const GUARDED_CAPABILITIES: [&str; 3] = ["net_admin", "setuid", "sys_admin"];

/// Running the broker as another user, and giving files to that user.
pub const OTHER_USERS: Requirement =
    Requirement::Privilege { capabilities: &["setuid"], programs: &[], probe: probes::other_users };

/// Mounts and mount namespaces.
pub const MOUNT: Requirement = Requirement::Privilege {
    capabilities: &["sys_admin"],
    programs: &["mount", "umount", "unshare"],
    probe: probes::mount,
};

/// Creating and configuring a network namespace.
pub const NETWORK_NAMESPACE: Requirement = Requirement::Privilege {
    capabilities: &["net_admin", "sys_admin"],
    programs: &["ip"],
    probe: probes::network_namespace,
};

/// The harness's `Zones`: network namespaces with tun devices.
pub const ZONES: Requirement =
    Requirement::Privilege { capabilities: &["net_admin", "sys_admin"], programs: &["ip"], probe: probes::tun_device };

/// Partitions of a cluster. The filters tell its nodes apart by their users.
pub const PACKET_FILTER: Requirement = Requirement::Privilege {
    capabilities: &["net_admin", "setuid"],
    programs: &["iptables"],
    probe: || probes::packet_filter().and_then(|()| probes::other_users()),
};

/// Creating a cgroup with a memory limit.
pub const MEMORY_CGROUP: Requirement =
    Requirement::Privilege { capabilities: &[], programs: &[], probe: probes::memory_cgroup };

/// nginx's module for TCP proxies.
pub const NGINX_STREAM: Requirement =
    Requirement::Feature { file: "/usr/lib/nginx/modules/ngx_stream_module.so", probe: probes::nginx_stream };

/// The TLS library of small devices, for `cc`.
pub const BEARSSL: Requirement = Requirement::Feature { file: "/usr/include/bearssl.h", probe: probes::bearssl };

/// What some tests get because they have declared it.
#[derive(Debug, Default)]
pub struct Grant {
    /// Substrings of the names of those tests.
    pub tests: &'static [&'static str],
    pub programs: Vec<PathBuf>,
    pub variables: Vec<(&'static str, PathBuf)>,
    pub files: Vec<&'static str>,
    /// `None` if the tests do not need root.
    pub capabilities: Option<Vec<&'static str>>,
}

impl Grant {
    /// Installs or probes each requirement. The first one that is missing is the error.
    pub fn provide(requirements: &[Requirement], tests: &'static [&'static str]) -> anyhow::Result<Self> {
        let mut grant = Self { tests, ..Self::default() };
        requirements.iter().try_for_each(|requirement| grant.add(requirement))?;
        Ok(grant)
    }

    fn add(&mut self, requirement: &Requirement) -> anyhow::Result<()> {
        match requirement {
            Requirement::Programs(names) => self.add_programs(names)?,
            Requirement::Tool(tool) => self.add_tool(tool)?,
            Requirement::NodeTool(tool) => {
                self.add_programs(&["node"])?;
                self.add_tool(tool)?;
            }
            Requirement::Feature { file, probe } => {
                probe()?;
                self.files.push(file);
            }
            Requirement::Privilege { capabilities, programs, probe } => {
                self.add_programs(programs)?;
                probe()?;
                self.capabilities.get_or_insert_default().extend(*capabilities);
            }
            Requirement::Probe(probe) => probe()?,
        }
        Ok(())
    }

    fn add_programs(&mut self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            self.programs.push(program(name)?);
        }
        Ok(())
    }

    fn add_tool(&mut self, tool: &Tool) -> anyhow::Result<()> {
        let path = tool.provide()?;
        // The user's variable may hold a bare name, which the test's `PATH` would lack.
        let path = if path.is_absolute() { path } else { program(&path.to_string_lossy())? };
        self.variables.push((tool.variable, path));
        Ok(())
    }
}

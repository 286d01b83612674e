// Builds all images. This step alone has the machine's network, because the example's image installs packages.

const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const { makeImages } = require("./images.js");
const { blocks } = require("./manual.js");
const { installCommands } = require("./network.js");

const { CHECKOUT, CONTAINERS_STORAGE_CONF, RIG } = process.env;

const store = `[storage]\ndriver = "overlay"\ngraphroot = "${RIG}/store"\nrunroot = "${RIG}/run"\n`;
fs.writeFileSync(CONTAINERS_STORAGE_CONF, store);
installCommands();
makeImages();
// The first block clones the repository, in whose checkout this test already runs.
execFileSync("bash", ["-eu", "-c", blocks("Build the images")[1]], { cwd: CHECKOUT, stdio: "inherit" });

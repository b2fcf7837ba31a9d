"""Docker, Compose and the release scripts, on a real Docker engine without outside access.

python main.py BINARY DIRECTORY
"""

import os
import pathlib
import shutil
import sys

import dockerfile
import first_try
import publishing

import engine

sys.path.append(str(engine.REPOSITORY / "tests/operations"))

import machines


def main(binary, directory):
    if not shutil.which("micromamba"):
        print("not checked, because micromamba is missing, which installs Compose, Syft and actionlint")
        return
    engine.install_tools()
    if reason := machines.enter():
        print(f"not checked, because this user cannot create namespaces: {reason}")
        return
    os.chdir(directory)
    packages = directory / "packages"
    with engine.running(directory):
        (directory / "bin/rookery").symlink_to(binary)
        publishing.workflows()
        engine.shell(f"python -B {engine.REPOSITORY}/deploy/packages/build --binary {binary} --output {packages} --quick")
        engine.shell(f"docker load --input {packages}/*-image.tar.gz")
        first_try.demo()
        first_try.one_node()
        first_try.compose(directory)
        publishing.release(packages)
        dockerfile.build(binary, directory)
        first_try.compose_one_node()


if __name__ == "__main__":
    main(*(pathlib.Path(it).absolute() for it in sys.argv[1:3]))

name: Languages
description: Installs Python, and optionally Node.js and GCC, from conda-forge, because Debian 12's are too old.

inputs:
  for-tests:
    description: Also install Node.js and GCC. The parts of the tests that CI runs need neither Go nor Java.
    default: "false"

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - shell: bash
      env:
        FOR_TESTS: ${{ inputs.for-tests }}
      run: |
        prefix=$RUNNER_TEMP/languages links=$RUNNER_TEMP/languages-bin
        python=$(cat .python-version)
        packages=("python=$python") programs=(python3 "python$python")
        if [ "$FOR_TESTS" = true ]; then
            packages+=(nodejs=26 gcc_impl_linux-64=16) programs+=(node npm npx)
        fi
        micromamba create --yes --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}"
        # Only these go on the path, so that Debian's openssl and other tools stay in use.
        mkdir -p "$links"
        for program in "${programs[@]}"; do ln -s "$prefix/bin/$program" "$links/"; done
        if [ "$FOR_TESTS" = true ]; then
            # The tests compile against Debian's headers and libraries.
            printf '#!/bin/sh\nexec %s --sysroot=/ %s "$@"\n' "$prefix/bin/x86_64-conda-linux-gnu-gcc" \
                "-idirafter /usr/include/x86_64-linux-gnu -B/usr/lib/x86_64-linux-gnu" > "$links/cc"
            chmod +x "$links/cc"
        fi
        echo "$links" >> "$GITHUB_PATH"

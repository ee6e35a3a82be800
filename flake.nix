{
  description = "FlareDB: a distributed SQL database that speaks PostgreSQL's wire protocol";

  inputs = {
    nixpkgs.url = "github:NixOS/nixpkgs/nixos-unstable";
    # The Rust of nixpkgs can be older than the one that Cargo.toml asks for.
    rust-overlay = {
      url = "github:oxalica/rust-overlay";
      inputs.nixpkgs.follows = "nixpkgs";
    };
  };

  outputs = { self, nixpkgs, rust-overlay }:
    let
      inherit (nixpkgs) lib;
      manifest = (builtins.fromTOML (builtins.readFile ./Cargo.toml)).workspace.package;
      forEach = make: lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (system: make nixpkgs.legacyPackages.${system} system);

      # The last patch release of the workspace's rust-version.
      rustFor = pkgs:
        let
          releases = (rust-overlay.lib.mkRustBin { } pkgs).stable;
          versions = builtins.filter (lib.hasPrefix "${manifest.rust-version}.") (builtins.attrNames releases);
        in
        releases.${lib.last (builtins.sort lib.versionOlder versions)};

      rustPlatformFor = pkgs: pkgs.makeRustPlatform {
        cargo = (rustFor pkgs).minimal;
        rustc = (rustFor pkgs).minimal;
      };
    in
    {
      packages = forEach (pkgs: _: {
        default = (rustPlatformFor pkgs).buildRustPackage {
          pname = "flaredb";
          inherit (manifest) version;
          src = self;
          cargoLock.lockFile = ./Cargo.lock;
          cargoBuildFlags = [ "-p" "cli" "--bin" "flaredb" ];
          # RocksDB, USearch and jemalloc are compiled from their crates' sources. bindgen reads RocksDB's header through libclang.
          nativeBuildInputs = [ pkgs.rustPlatform.bindgenHook pkgs.installShellFiles pkgs.python3 ];
          # The tests start clusters and real clients: they run by `./dev test` in the dev shell.
          doCheck = false;
          postInstall = ''
            installShellCompletion --cmd flaredb \
              --bash <($out/bin/flaredb generate completions bash) \
              --zsh <($out/bin/flaredb generate completions zsh) \
              --fish <($out/bin/flaredb generate completions fish)
            mkdir manual
            $out/bin/flaredb generate man --out manual
            installManPage manual/*.1
            install -D -m 644 -t $out/share/flaredb/monitoring packaging/monitoring/{alerts.yml,prometheus.yml,dashboard.json}
            install -D -m 644 -t $out/share/doc/flaredb LICENSE NOTICE
            python3 packaging/third_party.py $out/share/doc/flaredb
          '';
          meta = {
            description = "Distributed SQL database that speaks PostgreSQL's wire protocol";
            license = lib.licenses.asl20;
            mainProgram = "flaredb";
          };
        };
      });

      checks = forEach (pkgs: system:
        let
          flaredb = self.packages.${system}.default;
        in
        {
          files = pkgs.runCommand "flaredb-files" { } ''
            ${flaredb}/bin/flaredb --version | grep -F 'flaredb ${manifest.version}'
            grep '^RocksDB ' ${flaredb}/share/doc/flaredb/THIRD-PARTY-LICENSES
            grep '"bomFormat": "CycloneDX"' ${flaredb}/share/doc/flaredb/flaredb.cdx.json
            touch $out
          '';

          query = pkgs.runCommand "flaredb-query" { nativeBuildInputs = [ flaredb pkgs.postgresql_15 ]; } ''
            mkfifo output
            flaredb start --listen 127.0.0.1:0 --sql-listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --memory 1GiB >output &
            read -r _ sql _ <output
            psql -XAtq "postgresql://postgres@''${sql#sql=}" \
              -c 'CREATE TABLE numbers AS SELECT generate_series(1, 100) AS n' -c 'SELECT sum(n) FROM numbers' | grep -x 5050
            kill $!
            wait $!
            touch $out
          '';
        });

      devShells = forEach (pkgs: _: {
        default = pkgs.mkShell {
          # jemalloc's configure script fails when _FORTIFY_SOURCE meets the -O0 of a debug build.
          hardeningDisable = [ "fortify" ];
          buildInputs = [ pkgs.zstd ];
          # The shell's standard environment has c++, ar and make.
          packages = with pkgs; [
            # With cargo, clippy and rustfmt.
            (rustFor pkgs).default
            cargo-nextest
            # This hook sets LIBCLANG_PATH.
            rustPlatform.bindgenHook
            pkg-config
            curl
            openssl
            git
            # The tests compare psql's exact output, so this is the version that CI has.
            postgresql_15
            chromium
            chromedriver
            (python3.withPackages (python: [ python.psycopg python.selenium ]))
            shellcheck
            ruff
            mypy
            nodejs_26
            actionlint
            cargo-deny
          ];
        };
      });
    };
}

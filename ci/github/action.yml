name: pgstead drill
description: Start a Postgres cluster, break it under load, and fail the job when an expectation is not met.

inputs:
  drills:
    description: Names of drills or paths of drill files, separated by white space, or --all
    default: host-lost
  expect:
    description: Expectations that replace those of the drills, such as write_gap=10s
  setup:
    description: A command that prepares the database, such as your migrations
  command:
    description: A command that runs during the faults, such as your end-to-end tests
  options:
    description: More options of `pgstead drill run`, such as --short or --repeat
  baseline:
    description: An earlier report directory or its drill.json. A regression from it fails the job
  binary:
    description: The path of a built pgstead. Without it, the action builds its own version and caches it
  report:
    description: The directory for the reports
    default: drill-report
  artifact:
    description: The name of the artifact, unique in the workflow run. An empty name uploads nothing
    default: drill-report
  sudo:
    description: Run the drills with sudo. Faults of the network and of disks need it
    default: "true"

runs:
  using: composite
  steps:
    - name: Identify the build
      id: build
      if: inputs.binary == ''
      shell: bash
      run: |
        id=$("$GITHUB_ACTION_PATH/../build-id.sh")
        echo "id=$id" >>"$GITHUB_OUTPUT"

    - name: Restore the build
      id: cache
      if: inputs.binary == ''
      uses: actions/cache/restore@v4
      with:
        path: ${{ runner.temp }}/pgstead-cache
        key: pgstead-${{ steps.build.outputs.id }}

    - name: Run the drills
      shell: bash
      env:
        PGSTEAD_DRILLS: ${{ inputs.drills }}
        PGSTEAD_EXPECT: ${{ inputs.expect }}
        PGSTEAD_SETUP: ${{ inputs.setup }}
        PGSTEAD_COMMAND: ${{ inputs.command }}
        PGSTEAD_OPTIONS: ${{ inputs.options }}
        PGSTEAD_BASELINE: ${{ inputs.baseline }}
        PGSTEAD_BIN: ${{ inputs.binary }}
        PGSTEAD_REPORT: ${{ inputs.report }}
        PGSTEAD_SUDO: ${{ inputs.sudo }}
        PGSTEAD_CACHE: ${{ runner.temp }}/pgstead-cache
      run: exec "$GITHUB_ACTION_PATH/../job.sh"

    # A step of its own, so that a failed drill keeps its build too.
    - name: Save the build
      if: always() && inputs.binary == '' && steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v4
      with:
        path: ${{ runner.temp }}/pgstead-cache
        key: pgstead-${{ steps.build.outputs.id }}

    - name: Write the job summary
      if: always()
      shell: bash
      env:
        REPORT: ${{ inputs.report }}
      run: |
        exec >>"$GITHUB_STEP_SUMMARY"
        cat -- "$REPORT/summary.md" || echo "The drills did not run. The log has the reason."
        if [ -f "$REPORT/comparison.txt" ]; then
          printf '\n### Compared with the baseline\n\n'
          sed 's/^/    /' -- "$REPORT/comparison.txt"
        fi

    - name: Upload the reports
      if: always() && inputs.artifact != ''
      uses: actions/upload-artifact@v4
      with:
        name: ${{ inputs.artifact }}
        path: ${{ inputs.report }}
        if-no-files-found: ignore

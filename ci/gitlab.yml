# A job template for GitLab: include this file, extend .pgstead-drill, and set PGSTEAD_SOURCE to the git URL of pgstead.
# docs/operate/drills-in-ci.md lists the variables. before_script is left for your own steps.
.pgstead-drill:
  image: rust:1.100-bookworm
  variables:
    PGSTEAD_REF: HEAD
    PGSTEAD_DRILLS: host-lost
    PGSTEAD_REPORT: drill-report
    PGSTEAD_CACHE: .pgstead-cache
  script:
    - checkout=$(mktemp -d)
    - git -C "$checkout" init --quiet
    - git -C "$checkout" fetch --quiet --depth 1 -- "${PGSTEAD_SOURCE:?set it to the git URL of pgstead}" "$PGSTEAD_REF"
    - git -C "$checkout" checkout --quiet FETCH_HEAD
    - '"$checkout/ci/job.sh"'
  cache:
    key: pgstead-$PGSTEAD_REF
    paths: [$PGSTEAD_CACHE]
    when: always
  artifacts:
    when: always
    paths: [$PGSTEAD_REPORT]
    reports:
      junit: $PGSTEAD_REPORT/junit.xml

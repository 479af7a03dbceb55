name: Bug report
description: Report a wrong result, a crash, or a client that does not work with riverrun.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Do not report a vulnerability here. `SECURITY.md` says how to report one in private.

        If records are lost or damaged, copy the data directories before you repair anything.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: If Kafka behaves differently, please say how.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce it
      description: List the commands or the code. For the simulator, the commit and the `cargo sim` command are enough.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: Give the output of `riverrun --version`, and the commit if you built it yourself.
    validations:
      required: true
  - type: input
    id: client
    attributes:
      label: Client and its version
      placeholder: librdkafka 2.8.0
  - type: textarea
    id: setup
    attributes:
      label: Setup
      description: >-
        Give the number of nodes, the settings that you have changed, the kernel version, the file system, and the
        container runtime if there is one. The output of `riverrun doctor` helps too.
  - type: textarea
    id: log
    attributes:
      label: Log of the node
      description: Include the lines of its start and those around the problem. Remove passwords and private data.
      render: text

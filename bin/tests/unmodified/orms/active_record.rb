# Ordinary operations of ActiveRecord, which knows nothing of tenants. `sharded.py` says what it reads and prints.
require "active_record"
require "json"

$stdout.sync = true
ActiveRecord::Base.establish_connection(adapter: "postgresql", database: ENV.fetch("PGDATABASE"))
ActiveRecord::Migration.verbose = false
ActiveRecord::Schema.define do
  create_table(:plans) { |t| t.string :name }
  create_table(:orgs) { |t| t.string :name; t.references :plan, foreign_key: true }
  create_table(:people) do |t|
    t.references :org, null: false, foreign_key: true
    t.string :email, index: { unique: true }
    t.integer :logins, default: 0
  end
  create_table(:projects) { |t| t.references :org, null: false, foreign_key: true; t.string :name; t.integer :tasks_count, default: 0; t.timestamps }
  create_table(:tags) { |t| t.references :org, null: false, foreign_key: true; t.string :name }
  create_table(:tasks) do |t|
    t.references :org, :project, null: false, foreign_key: true
    t.string :title
    t.string :state, default: "new"
    t.integer :due, :lock_version, default: 0
    t.jsonb :data, default: {}
  end
  create_table(:remarks) { |t| t.references :task, null: false, foreign_key: true; t.string :body }
  create_join_table(:tasks, :tags, column_options: { foreign_key: true })
  create_table(:logins) { |t| t.references :org, foreign_key: true; t.string :token, index: { unique: true } }
end

class Plan < ActiveRecord::Base; end
class Org < ActiveRecord::Base
  belongs_to :plan
  has_many :projects, dependent: :destroy
  has_many :people, dependent: :delete_all
  has_many :tasks
  has_many :remarks, through: :tasks
end
class Person < ActiveRecord::Base; belongs_to :org; end
class Login < ActiveRecord::Base; belongs_to :org; end
class Tag < ActiveRecord::Base; belongs_to :org; end
class Remark < ActiveRecord::Base; belongs_to :task; end
class Project < ActiveRecord::Base
  belongs_to :org
  has_many :tasks, dependent: :destroy
end
class Task < ActiveRecord::Base
  belongs_to :org
  belongs_to :project, counter_cache: true, touch: true
  has_many :remarks, dependent: :destroy
  has_and_belongs_to_many :tags
end

def seed(number)
  plan = Plan.find_or_create_by!(name: "free")
  @orgs = Array.new(4) { |at| Org.create!(name: "o#{number}.#{at}", plan: plan) }
  @orgs.each do |org|
    org.people.create!(email: "#{org.name}@example.org")
    project = org.projects.create!(name: org.name)
    3.times { |at| project.tasks.create!(org: org, title: "#{org.name}.#{at}", due: at).remarks.create!(body: "#{org.name}.#{at}") }
  end
  @org, @email = @orgs[0], "#{@orgs[0].name}@example.org"
  @project_id, @task_id = @org.projects.first.id, @org.tasks.first.id
  nil
end

def task = Task.find(@task_id)
def project = Project.find(@project_id)

TENANT = {
  find: -> { [task.title, task.project.name, task.org.plan.name] },
  find_by: -> { Person.find_by!(email: @email).org.name },
  create: -> { [project.tasks.create!(org: @org, title: "made").id > @task_id, project.tasks_count] },
  update: -> { task.tap { |it| it.update!(data: { size: 3 }) }.reload.slice(:data, :lock_version) },
  stale: -> { old = task; task.touch; task.update!(due: 8); old.update!(due: 9) rescue $!.class.name },
  through: -> { @org.remarks.order(:body).pluck(:body) },
  preload: -> { Project.preload(tasks: :remarks).find(@project_id).tasks.flat_map(&:remarks).map(&:body).sort },
  eager_load: -> { Task.where(org: @org).eager_load(:remarks).order(:title).limit(2).map { |it| [it.title, it.remarks.size] } },
  many_to_many: -> { it = task; it.tags = %w[a b c].map { |name| Tag.create!(org: @org, name: name) }; it.tags.delete(it.tags.first); task.tags.order(:name).pluck(:name) },
  lock: -> { Task.transaction { Task.where(id: @task_id).lock.first.increment!(:due).due } },
  with_lock: -> { task.then { |it| it.with_lock { it.update!(state: "locked") } } },
  serializable: -> { Task.transaction(isolation: :serializable) { task.update!(due: 20) } },
  upsert: -> { Person.upsert({ id: Person.find_by!(email: @email).id, org_id: @org.id, email: @email, logins: 4 }); @org.people.sum(:logins) },
  create_or_find_by: -> { Person.create_or_find_by!(org: @org, email: @email).logins },
  group: -> { @org.tasks.joins(:project).group("projects.name").maximum(:due) },
  first_and_last: -> { [@org.tasks.first.title, @org.tasks.last.title, @org.tasks.exists?(state: "locked")] },
  update_all: -> { project.tasks.order(:title).limit(2).update_all("due = due + 1") },
  rollback: -> { Task.transaction { task.remarks.delete_all(:delete_all); raise ActiveRecord::Rollback }; task.remarks.count },
  destroy: -> { @org.tasks.second.destroy!; [project.tasks_count, @org.remarks.count] }
}
SEVERAL = {
  taken_email: -> { Person.create!(org: @orgs[1], email: @email) rescue $!.class.name },
  insert_all: -> { Person.insert_all(@orgs.flat_map { |it| ["", "new-"].map { |pre| { org_id: it.id, email: "#{pre}#{it.name}@example.org" } } }, returning: [:email]).rows.sort },
  find_each: -> { Task.find_each(batch_size: 7).sum(&:due) },
  in_batches: -> { Task.where(org: @orgs).in_batches(of: 5).update_all("due = due + 1") },
  page: -> { Task.includes(:project).order(due: :desc, title: :asc).offset(2).limit(3).map { |it| [it.title, it.project.name] } },
  report: -> { Org.left_joins(:remarks).group(:name).having("count(remarks.id) > 1").order(name: :desc).limit(4).count("remarks.id") },
  queue: -> { Task.transaction { Task.where(state: "new").order(:due, :title).lock("FOR UPDATE SKIP LOCKED").first.tap { |it| it.update!(state: "run") }.title } },
  sign_in: -> { Login.create!(token: @email).update!(org: @orgs[1]); Login.find_by!(token: @email).org.name },
  fixtures: -> { Task.connection.execute("DELETE FROM logins WHERE org_id IS NULL; INSERT INTO logins (token) VALUES ('guest'); SELECT count(*) FROM logins").to_a },
  destroy_tenant: -> { @orgs[3].reload.destroy!; [Task.count, Remark.count] }
}

class Rename < ActiveRecord::Migration[6.1]
  def change
    rename_column :tasks, :due, :deadline
    add_column :tasks, :size, :integer
    Task.reset_column_information
    Task.update_all("size = deadline")
    change_column_null :tasks, :size, false, 0
    create_table(:watchers) { |t| t.references :task, null: false, foreign_key: true }
  end
end

def migrate
  ActiveRecord::Migrator.new(:up, [Rename.new("Rename", 1)], ActiveRecord::SchemaMigration).migrate
  Task.sum(:size)
end

OPERATIONS = [nil, *TENANT.map { |it| ["tenant", *it] }, *SEVERAL.map { |it| ["several", *it] }]
puts OPERATIONS.size
$stdin.each_line(chomp: true).with_index do |line, count|
  number, at = count.divmod(OPERATIONS.size)
  scope, name, operation = line == "migrate" ? ["several", line, -> { migrate }] : OPERATIONS[at] || ["several", "seed", -> { seed(number) }]
  answer = operation.call rescue "error: #{$!.message}"
  puts JSON.generate([scope, name, answer])
end
